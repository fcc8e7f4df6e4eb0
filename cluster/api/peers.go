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

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file holds the server and client sides of the routes that only nodes may call.

// propose appends another node's command to the Raft log.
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

// blobPart is the chunk size of a transfer, in bytes. A node that does not accept a chunk within the write timeout is
// disconnected.
const blobPart = 64 << 10

// blob sends a file of the repository.
func (s *Server) blob(w http.ResponseWriter, r *http.Request) error {
	digest := r.FormValue("digest")
	file, err := s.cfg.Peers.Blob(r.Context(), digest)
	if errors.Is(err, fs.ErrNotExist) {
		return newError(NotFound, "node "+s.cfg.Node+" does not have the file "+clip.Marked(digest, 100))
	}
	if err != nil {
		return err
	}
	return s.send(w, file, digest)
}

// image returns the digest of an image reference on this node.
func (s *Server) image(w http.ResponseWriter, r *http.Request) error {
	ref := r.FormValue("ref")
	digest, err := s.cfg.Peers.Image(r.Context(), ref, r.FormValue("platform"))
	if errors.Is(err, fs.ErrNotExist) {
		return newError(NotFound, "node "+s.cfg.Node+" does not have the image "+clip.Marked(ref, 200))
	}
	if err != nil {
		return err
	}
	return reply(w, digest)
}

// content sends an image blob.
func (s *Server) content(w http.ResponseWriter, r *http.Request) error {
	digest := r.FormValue("digest")
	piece, size, err := s.cfg.Peers.Content(r.Context(), digest)
	if errors.Is(err, fs.ErrNotExist) {
		return newError(NotFound, "node "+s.cfg.Node+" does not have "+clip.Marked(digest, 100)+" of an image")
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
			panic(http.ErrAbortHandler) // the client must not mistake a partial file for a whole one
		}
	}
}

// keep makes this node fetch files of the repository.
func (s *Server) keep(ctx context.Context, digests *[]string) (any, error) {
	return struct{}{}, s.cfg.Peers.Keep(ctx, *digests)
}

// Propose sends a command to the other node for the Raft log. Errors have the kinds that Peers returns. A lost response
// also gives the kind Unknown. If nothing was sent, the error wraps ErrUnreachable and has no kind.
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

// Blob opens a repository file on the other node by digest. It returns an error of kind NotFound if the node lacks it.
// The caller must close the file and verify its digest.
func (c *Client) Blob(ctx context.Context, digest string) (io.ReadCloser, error) {
	resp, err := c.do(ctx, "GET", "/v1/node/blob", url.Values{"digest": {digest}}, nil, nil)
	if err != nil {
		return nil, err
	}
	return resp.Body, nil
}

// lease returns which of the calling node's exclusive tasks may keep running.
func (s *Server) lease(ctx context.Context, tasks *[]string) (any, error) {
	return s.cfg.Peers.Lease(ctx, CallerOf(ctx).Node, *tasks)
}

// Lease asks the other node, which must be the leader, which of this node's exclusive tasks may keep running. Errors
// have the kinds that Peers returns.
func (c *Client) Lease(ctx context.Context, tasks []string) ([]string, error) {
	return ask[[]string](ctx, c, "POST", "/v1/node/lease", nil, tasks)
}

// measure reads a metric from a local task.
func (s *Server) measure(ctx context.Context, req *MeasureRequest) (any, error) {
	return s.cfg.Peers.Measure(ctx, *req)
}

// Measure reads a metric from a task on the other node. See [Peers].
func (c *Client) Measure(ctx context.Context, req MeasureRequest) (Measurement, error) {
	return ask[Measurement](ctx, c, "POST", "/v1/node/measure", nil, req)
}

// Image returns the digest of an image reference on the other node, or an error of kind NotFound.
func (c *Client) Image(ctx context.Context, ref, platform string) (string, error) {
	return ask[string](ctx, c, "GET", "/v1/node/image", url.Values{"ref": {ref}, "platform": {platform}}, nil)
}

// Content opens an image blob on the other node by digest. It returns an error of kind NotFound if the node lacks it.
// size is in bytes. The caller must close the blob and verify its digest.
func (c *Client) Content(ctx context.Context, digest string) (piece io.ReadCloser, size int64, err error) {
	resp, err := c.do(ctx, "GET", "/v1/node/content", url.Values{"digest": {digest}}, nil, nil)
	if err != nil {
		return nil, 0, err
	}
	return resp.Body, resp.ContentLength, nil
}

// keepPart is how many files are asked for in one request.
const keepPart = 1000

// Keep returns when the other node has the files on disk, including the contents of directories. That node fetches what
// it lacks from the servers.
func (c *Client) Keep(ctx context.Context, digests []string) error {
	for part := range slices.Chunk(digests, keepPart) {
		if _, err := ask[struct{}](ctx, c, "POST", "/v1/node/keep", nil, part); err != nil {
			return err
		}
	}
	return nil
}
