package api

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"strconv"
	"time"
)

// This file holds both sides of `gitopsctl backup`.

// Backups makes backups of the cluster. A Backend that can is one, too. All methods are safe for concurrent use.
type Backups interface {
	// Backup puts into the history who asks, and freezes what there is then. Errors are of type *Error where the caller can act on them.
	Backup(ctx context.Context, req BackupRequest) (Backup, error)
}

// BackupRequest asks for a backup.
type BackupRequest struct {
	ID    string `json:"id"`              // of the request: one that is sent again is told of once
	To    string `json:"to"`              // public key of age that it is encrypted to
	Actor string `json:"actor,omitempty"` // as in Operation
	From  string `json:"-"`               // where who asks is; the server fills it in
}

// Backup is one that can be written.
type Backup struct {
	Missing int // files of kept revisions that no node has
	// Write writes it, encrypted. What was written before an error is no backup, and can be told from one.
	Write func(w io.Writer) error
}

const headerMissing = "Gitopsd-Missing"

func (s *Server) backup(w http.ResponseWriter, r *http.Request) error {
	caller := CallerOf(r.Context())
	if caller.Node != "" {
		return mayNot("node %s may not request a backup: run the command on a server, or use an admin token", caller.Node) // it holds what is sealed to servers
	}
	var req BackupRequest
	if err := s.read(w, r, maxBody, &req); err != nil {
		return err
	}
	backups, ok := s.cfg.Backend.(Backups)
	switch {
	case !ok:
		return newError(NotFound, "this daemon does not support backups")
	case req.ID == "" || len(req.ID) > 128:
		return Invalidf("a backup needs an id of 1 to 128 characters, which makes retries safe")
	case req.To == "":
		return Invalidf("a backup needs an age public key to encrypt to")
	}
	req.Actor, req.From = caller.signs(req.Actor, "")
	req.From = cmp.Or(nodeName(s.cfg.Backend.View(), req.From), req.From)
	b, err := backups.Backup(r.Context(), req)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set(headerMissing, strconv.Itoa(b.Missing))
	out := &patient{w: w, each: s.writeTimeout}
	if err := b.Write(out); err != nil {
		if out.n == 0 {
			return err
		}
		s.cfg.Log.Warn("failed to send backup", "actor", req.Actor, "error", err)
		panic(http.ErrAbortHandler) // the other side must not take what it has for the whole
	}
	return nil
}

// patient gives a client some time for each part that it takes, however long the whole lasts.
type patient struct {
	w    http.ResponseWriter
	each time.Duration
	n    int64
}

func (p *patient) Write(b []byte) (int, error) {
	n, err := p.w.Write(b)
	p.n += int64(n)
	if err == nil {
		err = http.NewResponseController(p.w).SetWriteDeadline(time.Now().Add(p.each))
	}
	return n, err
}

// Backup begins a backup of the cluster: what is read to its end without an error is whole. missing is the number of files of kept revisions that no node has. The caller
// closes it.
func (c *Client) Backup(ctx context.Context, req BackupRequest) (file io.ReadCloser, missing int, err error) {
	resp, err := c.do(ctx, "POST", "/v1/backup", nil, req, nil)
	if err != nil {
		return nil, 0, err
	}
	missing, err = strconv.Atoi(cmp.Or(resp.Header.Get(headerMissing), "0"))
	if err != nil {
		_ = resp.Body.Close()
		return nil, 0, broken(err)
	}
	return resp.Body, missing, nil
}
