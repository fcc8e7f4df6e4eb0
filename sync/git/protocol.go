package git

import (
	"bufio"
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
	"github.com/go-git/go-git/v5/plumbing/transport"
)

const (
	agentName      = "git/gitopsd"
	maxPushReport  = 1 << 20
	maxHookOutput  = 64 << 10 // bytes that are kept of what a server's hooks print
	maxNegotiation = 8 << 20  // bytes of shallow and ACK lines, which go-git keeps in memory
)

// session is one use of a server over HTTP or SSH: an advertisement, then at most one request to the same service.
type session interface {
	advertise(ctx context.Context, service string) (*advertisement, *capability.List, error)
	uploadPack(context.Context, *packp.UploadPackRequest, responseFilter) (*packp.UploadPackResponse, error)
	// receivePack returns nil only if the server confirms the update of the ref.
	receivePack(context.Context, *packp.ReferenceUpdateRequest) error
	// diagnose returns the cause of a failure if the session knows one, and otherwise err.
	diagnose(ctx context.Context, err error) error
	close()
}

// responseFilter wraps a response before go-git reads it.
type responseFilter func(io.Reader) io.Reader

// smartRemote speaks version 0 of Git's smart protocol; see gitprotocol-pack(5).
type smartRemote struct {
	session
	packLimit    int64
	secrets      []string         // to remove from the server's messages
	capabilities *capability.List // nil until the server has advertised them
}

func (r *smartRemote) refs(ctx context.Context) (*advertisement, error) {
	a, capabilities, err := r.advertise(ctx, transport.UploadPackServiceName)
	r.capabilities = capabilities
	return a, err
}

func (r *smartRemote) fetch(ctx context.Context, req fetchRequest, sink func(io.Reader) error) ([]string, error) {
	if r.capabilities == nil {
		if _, err := r.refs(ctx); err != nil {
			return nil, err
		}
	}
	request := r.newUploadPackRequest(req)
	if request.IsEmpty() { // the want is among the haves
		return nil, nil
	}
	var in, afterNegotiation io.Reader
	response, err := r.uploadPack(ctx, request, func(body io.Reader) io.Reader {
		afterNegotiation = bufferResponse(limitedPack(ctx, body, r.packLimit))
		in = limitReader(ctx, afterNegotiation, maxNegotiation, "the response before the pack", "")
		return readerFunc(func(p []byte) (int, error) { return in.Read(p) })
	})
	if err != nil {
		return nil, r.diagnose(ctx, protocolError(err, "response"))
	}
	in = afterNegotiation
	if err := sink(r.packReader(response)); err != nil {
		return nil, r.diagnose(ctx, err)
	}
	var shallow []string
	for _, id := range response.Shallows {
		shallow = append(shallow, id.String())
	}
	return shallow, nil
}

// newUploadPackRequest puts the want and all haves in one request, so that a fetch takes one round trip.
func (r *smartRemote) newUploadPackRequest(req fetchRequest) *packp.UploadPackRequest {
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
		_ = request.Capabilities.Set(capability.Shallow)
		request.Shallows = parseIDs(req.shallow...)
		request.Depth = packp.DepthCommits(req.depth)
	}
	// A server without shallow support would assume that each have comes with its whole history.
	if canDeepen || len(req.shallow) == 0 {
		request.Haves = parseIDs(req.have...)
	}
	return request
}

func parseIDs(hex ...string) (ids []plumbing.Hash) {
	for _, id := range hex {
		ids = append(ids, plumbing.NewHash(id))
	}
	return ids
}

// packReader returns the pack in the rest of a response.
func (r *smartRemote) packReader(response io.Reader) io.Reader {
	if r.capabilities.Supports(capability.Sideband64k) {
		return mapErrors(sideband.NewDemuxer(sideband.Sideband64k, response), sidebandError)
	}
	return mapErrors(response, func(err error) error {
		if errors.Is(err, errTruncated) {
			return io.EOF // without a sideband, the pack ends with the response
		}
		return err
	})
}

// push moves a branch from parent to commit, or creates it.
func (r *smartRemote) push(ctx context.Context, branch string, parent, commit plumbing.Hash, pack io.Reader) error {
	a, capabilities, err := r.advertise(ctx, transport.ReceivePackServiceName)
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
	_ = request.Capabilities.Set(capability.ReportStatus) // fails only for invalid arguments
	hookOutput := &headBuffer{limit: maxHookOutput}
	if capabilities.Supports(capability.Sideband64k) {
		_ = request.Capabilities.Set(capability.Sideband64k)
		request.Progress = hookOutput
	}
	err = r.receivePack(ctx, request)
	if err == nil {
		return nil
	}
	if own, ok := errors.AsType[*Error](err); ok && own.Reason == PushRejected && hookOutput.text() != "" {
		own.Text += ": " + strings.TrimSuffix(printable(redact(hookOutput.text(), r.secrets), 300), ".")
	}
	return r.diagnose(ctx, err)
}

func limitedPushReport(body io.Reader) io.Reader {
	return bufferResponse(io.LimitReader(body, maxPushReport))
}

func decodePushReport(body io.Reader) error {
	report := packp.NewReportStatus()
	return checkPushReport(report, report.Decode(body))
}

// checkPushReport returns nil only if the report confirms the update of the ref. err explains a missing report.
func checkPushReport(report *packp.ReportStatus, err error) error {
	rejected := func(why string) error {
		return fail(PushRejected, "the server rejected the push: "+printable(why, 300), "check the branch protection rules")
	}
	switch {
	case report == nil, report.UnpackStatus == "":
		return protocolError(errorChannel(err), "report of the push")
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
	return protocolError(errorChannel(err), "response")
}

// errorChannel classifies a message on the error channel of a sideband, for which go-git has no error type. It returns
// other errors unchanged.
func errorChannel(err error) error {
	if message, ok := strings.CutPrefix(fmt.Sprint(err), "unexpected error: "); ok {
		return serverError(message)
	}
	return err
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
	case mentions("unauthenticated downloads"): // a temporary limit of GitHub
		return fail(Unreachable, text, hintAnonymous)
	case mentions("cannot find key"): // Gitea
		return fail(AuthFailed, "the server no longer knows the key", "add the public key as a deploy key again")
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
