package api

import (
	"context"
	"errors"
	"io"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// backed is a fake that makes backups.
type backed struct {
	*fake
	asked BackupRequest
	write func(io.Writer) error
}

func (b *backed) Backup(_ context.Context, req BackupRequest) (Backup, error) {
	b.asked = req
	if req.To == "nobody" {
		return Backup{}, Invalidf("nobody is no key")
	}
	return Backup{Missing: 2, Write: b.write}, nil
}

// A backup comes as it is written, with who asked for it; one that breaks off is not taken for a whole one, and one that fails before its first byte says why.
func TestBackup(t *testing.T) {
	b := &backed{fake: newFake()}
	cfg := config(b.fake)
	cfg.Backend = b
	admin := b.let(t, "ann", RoleAdmin, time.Time{})
	c := clientOf(t, listenAs(t, NewServer(cfg).at(noon), Remote))
	c.token = admin.Word()
	req := BackupRequest{ID: "1", To: "age1x", Actor: "root", From: "elsewhere"}
	large := strings.Repeat("backup ", 100_000)

	b.write = func(w io.Writer) error { _, err := io.WriteString(w, large); return err }
	file, missing, err := c.Backup(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	got, err := io.ReadAll(file)
	if err != nil || string(got) != large || missing != 2 {
		t.Errorf("%d bytes of %d, %d missing, %v", len(got), len(large), missing, err)
	}
	if b.asked.Actor != "ann" || b.asked.From != "127.0.0.1" || b.asked.To != "age1x" {
		t.Errorf("who asks is %+v", b.asked)
	}

	b.write = func(w io.Writer) error { _, err := io.WriteString(w, large); return errors.Join(err, errUnset) }
	if file, _, err = c.Backup(t.Context(), req); err != nil {
		t.Fatal(err)
	}
	if _, err = io.ReadAll(file); err == nil {
		t.Error("a backup that broke off is read to its end")
	}

	b.write = func(io.Writer) error { return Conflictf("the disk is gone") }
	if _, _, err = c.Backup(t.Context(), req); KindOf(err) != Conflict || !strings.Contains(err.Error(), "the disk is gone") {
		t.Errorf("one that fails at once: %v", err)
	}
	for want, req := range map[string]BackupRequest{"nobody is no key": {ID: "1", To: "nobody"}, "needs an id": {To: "age1x"}, "needs an age public key": {ID: "1"}} {
		if _, _, err = c.Backup(t.Context(), req); KindOf(err) != Invalid || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %s", req, err, want)
		}
	}
	c.token = b.let(t, "scoped", RoleOperator, time.Time{}, "shop").Word()
	if _, _, err = c.Backup(t.Context(), req); KindOf(err) != Denied {
		t.Errorf("an operator: %v", err)
	}
	node := Caller{Node: "n2", Name: "node/n2", Role: roleNode}
	asks := httptest.NewRequestWithContext(withCaller(t.Context(), node), "POST", "/v1/backup", nil)
	if err := NewServer(cfg).backup(nil, asks); KindOf(err) != Denied || !strings.Contains(err.Error(), "node n2 may not request a backup") {
		t.Errorf("a node: %v", err)
	}
}
