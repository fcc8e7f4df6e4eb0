package api

import (
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"
)

func TestRefusedWritesAreAuditedWithinALimit(t *testing.T) {
	f := newFake()
	var mu sync.Mutex
	var recorded []Operation
	f.operate = func(op Operation) (Result, error) {
		mu.Lock()
		defer mu.Unlock()
		recorded = append(recorded, op)
		return Result{}, nil
	}
	address := listenAs(t, NewServer(config(f)).at(noon), Remote)
	viewer := f.let(t, "viewer", RoleViewer, time.Time{}, "shop")
	try(t, address, viewer.Word(), "GET /v1/nodes")
	try(t, address, "nonsense", "POST /v1/operations")
	for range maxRefusals + 5 {
		if status, _ := try(t, address, viewer.Word(), "POST /v1/operations"); status != http.StatusForbidden {
			t.Fatalf("status %d", status)
		}
	}
	mu.Lock()
	defer mu.Unlock()
	if len(recorded) != maxRefusals {
		t.Fatalf("%d refusals were recorded, want %d", len(recorded), maxRefusals)
	}
	if op := recorded[0]; op.Kind != RecordRefusal.Kind || op.Actor != "viewer" || !strings.Contains(op.Reason, "needs the role operator") {
		t.Errorf("%+v", op)
	}
}
