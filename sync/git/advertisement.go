package git

import (
	"bytes"
	"errors"
	"io"
	"strings"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/format/pktline"
	"github.com/go-git/go-git/v5/plumbing/protocol/packp"
	"github.com/go-git/go-git/v5/plumbing/protocol/packp/capability"
	"github.com/go-git/go-git/v5/plumbing/transport"
)

// readAdvert decodes a ref advertisement. Over HTTP, it begins with a line that names the service.
func readAdvert(body io.Reader, hasServiceLine bool) (*advertisement, *capability.List, error) {
	filter := &refFilter{expectsServiceLine: hasServiceLine}
	decoded := packp.NewAdvRefs()
	return filter.result(decoded, decoded.Decode(filter.wrap(body)))
}

// refFilter passes the valid refs of an advertisement to go-git's decoder. That decoder has no limit, reads a malformed
// ID as zero, and fails on lines and capabilities that Git ignores. The filter keeps the capabilities itself, because
// go-git's session removes multi_ack, which Azure DevOps requires.
type refFilter struct {
	expectsServiceLine bool
	capabilities       *capability.List
	count              int // of refs, without peeled tags
	in                 *pktline.Scanner
	out                bytes.Buffer
}

// wrap returns the filtered body.
func (f *refFilter) wrap(body io.Reader) io.Reader {
	f.in = pktline.NewScanner(bufferResponse(body))
	f.capabilities = capability.NewList()
	encoder := pktline.NewEncoder(&f.out)
	_ = encoder.Encodef("%s capabilities^{}\x00", plumbing.ZeroHash) // a buffer cannot fail
	return readerFunc(func(p []byte) (int, error) {
		for f.out.Len() == 0 {
			if err := f.copyLine(encoder); err != nil {
				return 0, err
			}
		}
		return f.out.Read(p)
	})
}

func (f *refFilter) copyLine(out *pktline.Encoder) error {
	if !f.in.Scan() {
		return f.in.Err() // not nil: bufferResponse makes the end of the input an error
	}
	if f.expectsServiceLine {
		return f.skipServiceLine()
	}
	if len(f.in.Bytes()) == 0 {
		return out.Flush()
	}
	line, capabilities, _ := strings.Cut(strings.TrimSuffix(string(f.in.Bytes()), "\n"), "\x00")
	if f.capabilities.IsEmpty() {
		for field := range strings.FieldsSeq(capabilities) {
			_ = f.capabilities.Decode([]byte(field)) // a malformed one is not used
		}
	}
	id, name, _ := strings.Cut(line, " ")
	name, isPeeled := strings.CutSuffix(name, "^{}")
	switch {
	case line == "version 1", id == "shallow":
		return nil
	case len(id) == 64:
		return errSHA256
	case !isHexID(id), name == "":
		return errors.New("malformed ref")
	case name != "HEAD" && !isValidRef(name):
		return nil
	case !isPeeled:
		f.count++
	}
	if f.count > maxRefs {
		return errTooManyRefs
	}
	return out.EncodeString(line)
}

func (f *refFilter) skipServiceLine() error {
	f.expectsServiceLine = false
	switch {
	case !bytes.HasPrefix(f.in.Bytes(), []byte("# service=git-")):
		return errNotGit
	case !f.in.Scan():
		return f.in.Err()
	case len(f.in.Bytes()) > 0: // not a flush
		return errNotGit
	}
	return nil
}

// result converts what go-git has decoded from the filter.
func (f *refFilter) result(decoded *packp.AdvRefs, err error) (*advertisement, *capability.List, error) {
	if errors.Is(err, transport.ErrEmptyRemoteRepository) {
		decoded = packp.NewAdvRefs()
	} else if err != nil {
		return nil, nil, protocolError(err, "list of refs")
	}
	a := &advertisement{
		refs:            map[string]string{},
		peeled:          map[string]string{},
		servesAnyCommit: f.capabilities.Supports(capability.AllowReachableSHA1InWant),
	}
	for name, id := range decoded.References {
		a.refs[name] = id.String()
	}
	for name, id := range decoded.Peeled {
		a.peeled[name] = id.String()
	}
	for _, symref := range f.capabilities.Get(capability.SymRef) {
		if target, ok := strings.CutPrefix(symref, "HEAD:"); ok {
			a.head = target
		}
	}
	return a, f.capabilities, nil
}
