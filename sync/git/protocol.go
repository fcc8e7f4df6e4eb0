package git

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/format/pktline"
	"github.com/go-git/go-git/v5/plumbing/protocol/packp"
	"github.com/go-git/go-git/v5/plumbing/protocol/packp/capability"
	"github.com/go-git/go-git/v5/plumbing/protocol/packp/sideband"
)

// The services of the Git protocol; see gitprotocol-pack(5).
const (
	uploadPack  = "git-upload-pack"
	receivePack = "git-receive-pack"
)

const (
	agentName     = "git/gitopsd"
	maxPushReport = 1 << 20
)

// transport carries the bytes of one session with a server, over HTTP or SSH.
type transport interface {
	// advertise starts a service and returns its ref advertisement.
	advertise(ctx context.Context, service string) (io.ReadCloser, error)
	// send sends the session's only request and returns the response.
	send(ctx context.Context, service string, request []byte) (io.ReadCloser, error)
	// diagnose returns the cause of a failed read if the transport knows one, and otherwise err.
	diagnose(ctx context.Context, err error) error
	close()
}

// smartRemote speaks version 0 of Git's smart protocol. go-git encodes and decodes all messages.
type smartRemote struct {
	transport
	packLimit    int64
	capabilities *capability.List // nil until the server has advertised them
}

func (r *smartRemote) refs(ctx context.Context) (*advertisement, error) {
	return r.discover(ctx, uploadPack)
}

// discover starts a service and reads its refs and capabilities.
func (r *smartRemote) discover(ctx context.Context, service string) (*advertisement, error) {
	body, err := r.advertise(ctx, service)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	_, isHTTP := r.transport.(*httpTransport)
	a, capabilities, err := readAdvert(limitedRefs(ctx, body), isHTTP)
	if err != nil {
		return nil, r.diagnose(ctx, err)
	}
	r.capabilities = capabilities
	return a, nil
}

// readAdvert decodes a ref advertisement. Over HTTP, it begins with a line that names the service.
func readAdvert(body io.Reader, hasServiceLine bool) (*advertisement, *capability.List, error) {
	in := bufferResponse(body)
	if hasServiceLine {
		if err := skipServiceLine(in); err != nil {
			return nil, nil, err
		}
	}
	const versionLine = "000eversion 1\n" // go-git rejects it; no ref has a line of this length
	if length, _ := in.Peek(4); string(length) == versionLine[:4] {
		_, _ = in.Discard(len(versionLine))
	}
	decoded := packp.NewAdvRefs()
	err := decoded.Decode(readerFunc(func(p []byte) (int, error) {
		if len(decoded.References) > maxRefs {
			return 0, errTooManyRefs
		}
		return in.Read(p)
	}))
	malformed, isMalformed := errors.AsType[*packp.ErrUnexpectedData](err)
	if isMalformed && bytes.Contains(malformed.Data, []byte("object-format=sha256")) {
		return nil, nil, errSHA256
	}
	if err != nil && !errors.Is(err, packp.ErrEmptyAdvRefs) {
		return nil, nil, protocolError(err, "list of refs")
	}
	return newAdvertisement(decoded), decoded.Capabilities, nil
}

func skipServiceLine(in io.Reader) error {
	lines := pktline.NewScanner(in)
	hasService := lines.Scan() && bytes.HasPrefix(lines.Bytes(), []byte("# service=git-"))
	hasFlush := hasService && lines.Scan() && len(lines.Bytes()) == 0
	if err := lines.Err(); err != nil {
		return protocolError(err, "list of refs")
	}
	if !hasFlush {
		return errNotGit
	}
	return nil
}

// newAdvertisement converts go-git's advertisement, without the refs whose names are invalid.
func newAdvertisement(decoded *packp.AdvRefs) *advertisement {
	a := &advertisement{
		refs:            map[string]string{},
		peeled:          map[string]string{},
		servesAnyCommit: decoded.Capabilities.Supports(capability.AllowReachableSHA1InWant),
	}
	if decoded.Head != nil {
		a.refs["HEAD"] = decoded.Head.String()
	}
	for name, id := range decoded.References {
		if name == "HEAD" || isValidRef(name) {
			a.refs[name] = id.String()
		}
	}
	for name, id := range decoded.Peeled {
		a.peeled[name] = id.String()
	}
	for _, symref := range decoded.Capabilities.Get(capability.SymRef) {
		if target, ok := strings.CutPrefix(symref, "HEAD:"); ok {
			a.head = target
		}
	}
	return a
}

func (r *smartRemote) fetch(ctx context.Context, req fetchRequest, sink func(io.Reader) error) ([]string, error) {
	if r.capabilities == nil {
		if _, err := r.refs(ctx); err != nil {
			return nil, err
		}
	}
	request, err := r.encodeFetch(req)
	if err != nil {
		return nil, err
	}
	body, err := r.send(ctx, uploadPack, request)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	shallow, err := r.decodeFetch(limitedPack(ctx, body, r.packLimit), sink)
	if err != nil {
		return nil, r.diagnose(ctx, err)
	}
	return shallow, nil
}

// encodeFetch encodes the wants, the haves and "done" together. Without negotiation, a fetch takes one round trip.
func (r *smartRemote) encodeFetch(req fetchRequest) ([]byte, error) {
	// This selects multi_ack if it is offered, which Azure DevOps requires. It only adds ACK lines to the response.
	request := packp.NewUploadPackRequestFromCapabilities(r.capabilities)
	request.Capabilities.Delete(capability.ThinPack) // the indexer needs every delta base in the pack
	request.Capabilities.Delete(capability.Sideband) // only side-band-64k is read
	if r.capabilities.Supports(capability.NoProgress) {
		_ = request.Capabilities.Set(capability.NoProgress) // fails only for invalid arguments
	}
	if r.capabilities.Supports(capability.Agent) {
		_ = request.Capabilities.Set(capability.Agent, agentName)
	}
	request.Wants = parseIDs(req.want)
	canDeepen := r.capabilities.Supports(capability.Shallow)
	if canDeepen {
		request.Shallows = parseIDs(req.shallow...)
		request.Depth = packp.DepthCommits(req.depth)
	}
	// A server without shallow support would assume that each have comes with its whole history.
	if canDeepen || len(req.shallow) == 0 {
		request.Haves = parseIDs(req.have...)
	}
	var out bytes.Buffer
	err := errors.Join(
		request.UploadRequest.Encode(&out),
		request.UploadHaves.Encode(&out, false),
		pktline.NewEncoder(&out).EncodeString("done\n"),
	)
	return out.Bytes(), err
}

func parseIDs(hex ...string) (ids []plumbing.Hash) {
	for _, id := range hex {
		ids = append(ids, plumbing.NewHash(id))
	}
	return ids
}

// decodeFetch reads the shallow commits and the acknowledgments, and streams the pack to sink.
func (r *smartRemote) decodeFetch(body io.Reader, sink func(io.Reader) error) (shallow []string, err error) {
	in := bufferResponse(body)
	var update packp.ShallowUpdate
	if r.capabilities.Supports(capability.Shallow) {
		if err := update.Decode(in); err != nil {
			return nil, protocolError(err, "list of shallow commits")
		}
	}
	for _, id := range update.Shallows {
		shallow = append(shallow, id.String())
	}
	// The decoder reads any number of ACK lines. Its flag for multi_ack only changes the text of errors.
	if err := new(packp.ServerResponse).Decode(in, false); err != nil {
		return nil, protocolError(err, "response")
	}
	if r.capabilities.Supports(capability.Sideband64k) {
		return shallow, sink(mapErrors(sideband.NewDemuxer(sideband.Sideband64k, in), sidebandError))
	}
	return shallow, sink(mapErrors(in, func(err error) error {
		if errors.Is(err, errTruncated) {
			return io.EOF // without a sideband, the pack ends with the response
		}
		return err
	}))
}

// push moves a branch from parent to commit, or creates it.
func (r *smartRemote) push(ctx context.Context, branch string, parent, commit plumbing.Hash, pack io.Reader) error {
	a, err := r.discover(ctx, receivePack)
	if err != nil {
		return err
	}
	command := &packp.Command{Name: plumbing.NewBranchReferenceName(branch), New: commit}
	if current, exists := a.refs[command.Name.String()]; exists {
		if current != parent.String() {
			return fail(BranchMoved, "branch "+branch+" has other commits", "")
		}
		command.Old = parent // the server updates the ref only if it still has this value
	}
	request := packp.NewReferenceUpdateRequest()
	request.Commands = []*packp.Command{command}
	request.Packfile = io.NopCloser(pack)
	var out bytes.Buffer
	if err := errors.Join(request.Capabilities.Set(capability.ReportStatus), request.Encode(&out)); err != nil {
		return err
	}
	body, err := r.send(ctx, receivePack, out.Bytes())
	if err != nil {
		return err
	}
	defer body.Close()
	if err := decodePushReport(body); err != nil {
		return r.diagnose(ctx, err)
	}
	return nil
}

// decodePushReport returns nil only if the server confirms the update of the ref.
func decodePushReport(body io.Reader) error {
	rejected := func(why string) error {
		return fail(PushRejected, "the server rejected the push: "+printable(why, 300), "check the branch protection rules")
	}
	report := packp.NewReportStatus()
	err := report.Decode(bufferResponse(io.LimitReader(body, maxPushReport)))
	switch {
	case report.UnpackStatus == "":
		return protocolError(err, "report of the push")
	case report.UnpackStatus != "ok":
		return rejected("unpack " + report.UnpackStatus)
	case len(report.CommandStatuses) == 0:
		return errTruncated
	}
	if status := report.CommandStatuses[0]; status.Error() != nil {
		return rejected(fmt.Sprintf("%s %s", status.ReferenceName, status.Status))
	}
	return nil
}

// bufferResponse returns a reader whose errors are already classified. That includes the end of the input: every
// message has its own terminator, but go-git's decoders accept some truncated ones.
func bufferResponse(body io.Reader) *bufio.Reader {
	return bufio.NewReaderSize(mapErrors(body, streamError), 64<<10)
}

// streamError classifies an error from reading a response, unless it is already classified.
func streamError(err error) error {
	switch {
	case isClassified(err):
		return err
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return errTruncated
	}
	return fail(Unreachable, "the connection failed: "+printable(err.Error(), 200), "")
}

// protocolError classifies an error from decoding a part of a response. It omits go-git's text, which quotes raw input.
func protocolError(err error, part string) error {
	if line, ok := errors.AsType[*pktline.ErrorLine](err); ok {
		return serverError(line.Text)
	}
	switch {
	case isClassified(err):
		return err
	case errors.Is(err, pktline.ErrInvalidPktLen):
		return errNotGit
	}
	return fail(Corrupt, "the server's "+part+" has a malformed line", "")
}

func sidebandError(err error) error {
	if errors.Is(err, io.EOF) {
		return err // the flush after the pack
	}
	// go-git has no error type for a message on the error channel.
	if message, ok := strings.CutPrefix(err.Error(), "unexpected error: "); ok {
		return serverError(message)
	}
	return protocolError(err, "response")
}

// serverError classifies an error message from a server.
func serverError(message string) *Error {
	text := "server error: " + printable(message, 300)
	lower := strings.ToLower(message)
	mentions := func(phrases ...string) bool {
		return slices.ContainsFunc(phrases, func(phrase string) bool { return strings.Contains(lower, phrase) })
	}
	switch {
	case mentions("not found", "does not exist", "does not appear to be a git repository", "no such repository",
		"could not be found", "not a git repository"):
		return fail(RepositoryNotFound, text, hintNotFound)
	case mentions("permission", "denied", "unauthorized", "authentication", "not authorized"):
		return fail(AuthFailed, text, "give the credentials read access to the repository")
	case mentions("not our ref", "not valid"):
		return fail(RefNotFound, text,
			"the ref has moved or the server only serves branch tips; the next poll fetches the new tip")
	}
	return fail(Unreachable, text, "")
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// mapErrors returns a reader that passes each error of r through convert.
func mapErrors(r io.Reader, convert func(error) error) io.Reader {
	return readerFunc(func(p []byte) (int, error) {
		n, err := r.Read(p)
		if err != nil {
			err = convert(err)
		}
		return n, err
	})
}
