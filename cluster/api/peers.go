package api

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file holds both sides of what nodes ask of each other and nobody else may.

// propose puts the command of another node into the log.
func (s *Server) propose(w http.ResponseWriter, r *http.Request) error {
	var entry json.RawMessage
	if err := s.read(w, r, state.MaxEntry, &entry); err != nil {
		return err
	}
	cmd, err := state.Decode(entry)
	if err != nil {
		return Invalidf("%v", err)
	}
	res, err := s.cfg.Peers.Propose(r.Context(), CallerOf(r.Context()).Node, cmd)
	if err != nil {
		return err
	}
	return reply(w, res)
}

// blobPart is how much of a file is sent at a time, in bytes: a node that does not take that in the time for it is given up.
const blobPart = 64 << 10

// blob sends a file of the repository.
func (s *Server) blob(w http.ResponseWriter, r *http.Request) error {
	digest := r.FormValue("digest")
	file, err := s.cfg.Peers.Blob(r.Context(), digest)
	if errors.Is(err, fs.ErrNotExist) {
		return newError(NotFound, "node "+s.cfg.Node+" does not have the file "+clip(digest, 100))
	}
	if err != nil {
		return err
	}
	return s.send(w, file, digest)
}

// image says which image a reference is on this node.
func (s *Server) image(w http.ResponseWriter, r *http.Request) error {
	ref := r.FormValue("ref")
	digest, err := s.cfg.Peers.Image(r.Context(), ref, r.FormValue("platform"))
	if errors.Is(err, fs.ErrNotExist) {
		return newError(NotFound, "node "+s.cfg.Node+" does not have the image "+clip(ref, 200))
	}
	if err != nil {
		return err
	}
	return reply(w, digest)
}

// content sends a piece of an image.
func (s *Server) content(w http.ResponseWriter, r *http.Request) error {
	digest := r.FormValue("digest")
	piece, size, err := s.cfg.Peers.Content(r.Context(), digest)
	if errors.Is(err, fs.ErrNotExist) {
		return newError(NotFound, "node "+s.cfg.Node+" does not have "+clip(digest, 100)+" of an image")
	}
	if err != nil {
		return err
	}
	w.Header().Set("Content-Length", strconv.FormatInt(size, 10))
	return s.send(w, piece, digest)
}

// send sends what is stored by a digest, and closes it.
func (s *Server) send(w http.ResponseWriter, file io.ReadCloser, digest string) error {
	defer file.Close()
	w.Header().Set("Content-Type", "application/octet-stream")
	rc := http.NewResponseController(w)
	for part := make([]byte, blobPart); ; {
		n, err := file.Read(part)
		if n > 0 {
			if err := rc.SetWriteDeadline(time.Now().Add(s.writeTimeout)); err != nil {
				return err
			}
			if _, err := w.Write(part[:n]); err != nil {
				return err
			}
		}
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			s.cfg.Log.Warn("failed to read file during transfer", "digest", digest, "error", err)
			panic(http.ErrAbortHandler) // the other side must not take what it has for the whole
		}
	}
}

// keep has this node get files of the repository.
func (s *Server) keep(ctx context.Context, digests *[]string) (any, error) {
	return struct{}{}, s.cfg.Peers.Keep(ctx, *digests)
}

// Propose hands a command to the node at the other end, for the log. Errors are of the kinds that Peers gives. One of kind Unknown is also given where the answer was
// lost; where nothing was sent, the error wraps ErrUnreachable and has no kind.
func (c *Client) Propose(ctx context.Context, cmd state.Command) (state.Result, error) {
	b, err := state.Encode(cmd)
	if err != nil {
		return state.Result{}, err
	}
	res, err := ask[state.Result](ctx, c, "POST", "/v1/node/propose", nil, json.RawMessage(b))
	var refused *Error
	var unsent *dialError
	if err != nil && !errors.As(err, &refused) && !errors.As(err, &unsent) {
		err = Unknownf("propose through %s: %v", c.where, err)
	}
	return res, err
}

// Blob opens a file of the repository that the node at the other end has, by its digest; an error of kind NotFound where it does not. The caller closes it, and checks
// that what it read has the digest.
func (c *Client) Blob(ctx context.Context, digest string) (io.ReadCloser, error) {
	resp, err := c.do(ctx, "GET", "/v1/node/blob", url.Values{"digest": {digest}}, nil, nil)
	if err != nil {
		return nil, err
	}
	return resp.Body, nil
}

// lease says which exclusive tasks of another node may run on.
func (s *Server) lease(ctx context.Context, tasks *[]string) (any, error) {
	return s.cfg.Peers.Lease(ctx, CallerOf(ctx).Node, *tasks)
}

// Lease asks the node at the other end, which is to lead, which of this node's exclusive tasks may run on. Errors are of the kinds that Peers gives.
func (c *Client) Lease(ctx context.Context, tasks []string) ([]string, error) {
	return ask[[]string](ctx, c, "POST", "/v1/node/lease", nil, tasks)
}

// measure asks a task of this node.
func (s *Server) measure(ctx context.Context, req *MeasureRequest) (any, error) {
	return s.cfg.Peers.Measure(ctx, *req)
}

// Measure has the node at the other end ask one of its tasks. See [Peers].
func (c *Client) Measure(ctx context.Context, req MeasureRequest) (Measurement, error) {
	return ask[Measurement](ctx, c, "POST", "/v1/node/measure", nil, req)
}

// Image is the digest of an image that the node at the other end has, by a reference; an error of kind NotFound where it does not.
func (c *Client) Image(ctx context.Context, ref, platform string) (string, error) {
	return ask[string](ctx, c, "GET", "/v1/node/image", url.Values{"ref": {ref}, "platform": {platform}}, nil)
}

// Content opens a piece of an image that the node at the other end has, by its digest; an error of kind NotFound where it does not. size is in bytes. The caller closes
// it, and checks that what it read has the digest.
func (c *Client) Content(ctx context.Context, digest string) (piece io.ReadCloser, size int64, err error) {
	resp, err := c.do(ctx, "GET", "/v1/node/content", url.Values{"digest": {digest}}, nil, nil)
	if err != nil {
		return nil, 0, err
	}
	return resp.Body, resp.ContentLength, nil
}

// keepPart is how many files are asked for in one request.
const keepPart = 1000

// Keep returns when the node at the other end has the files on its disk, and those inside of the directories among them. It gets what it lacks from the servers.
func (c *Client) Keep(ctx context.Context, digests []string) error {
	for part := range slices.Chunk(digests, keepPart) {
		if _, err := ask[struct{}](ctx, c, "POST", "/v1/node/keep", nil, part); err != nil {
			return err
		}
	}
	return nil
}
