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

// Backups creates backups of the cluster state. A Backend may implement it. All methods are safe for concurrent use.
type Backups interface {
	// Backup records the request in the audit trail and freezes the current state. Errors that the caller can act on
	// are of type *Error.
	Backup(ctx context.Context, req BackupRequest) (Backup, error)
}

// BackupRequest asks for a backup.
type BackupRequest struct {
	ID    string `json:"id"`              // the request ID; a retry is recorded only once
	To    string `json:"to"`              // the age recipient to encrypt to
	Actor string `json:"actor,omitempty"` // as in Operation
	From  string `json:"-"`               // the caller's origin, set by the server
}

// Backup is a frozen state that is ready to be written.
type Backup struct {
	Missing int // files of kept revisions that no node has
	// Write writes the encrypted backup. Partial output after an error is detectably incomplete.
	Write func(w io.Writer) error
}

const headerMissing = "Gitopsd-Missing"

func (s *Server) backup(w http.ResponseWriter, r *http.Request) error {
	caller := CallerOf(r.Context())
	if caller.Node != "" {
		return forbidden("node %s may not request a backup: run the command on a server, or use an admin token", caller.Node) // a backup includes the servers' secrets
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
	req.Actor, req.From = caller.attribution(req.Actor, "")
	req.From = cmp.Or(nodeName(s.cfg.Backend.View(), req.From), req.From)
	b, err := backups.Backup(r.Context(), req)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set(headerMissing, strconv.Itoa(b.Missing))
	out := &deadlineWriter{w: w, each: s.writeTimeout}
	if err := b.Write(out); err != nil {
		if out.n == 0 {
			return err
		}
		s.cfg.Log.Warn("failed to send backup", "actor", req.Actor, "error", err)
		panic(http.ErrAbortHandler) // the client must not mistake a partial backup for a whole one
	}
	return nil
}

// deadlineWriter renews the write deadline after each write, so that a transfer may take any time while it makes
// progress.
type deadlineWriter struct {
	w    http.ResponseWriter
	each time.Duration
	n    int64
}

func (p *deadlineWriter) Write(b []byte) (int, error) {
	n, err := p.w.Write(b)
	p.n += int64(n)
	if err == nil {
		err = http.NewResponseController(p.w).SetWriteDeadline(time.Now().Add(p.each))
	}
	return n, err
}

// Backup starts a backup of the cluster. The file is complete if it is read to its end without an error. missing counts
// the files of retained revisions that no node has. The caller must close the file.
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
