package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"testing"
)

func TestEndpointStreamReportsEarlyAndLateErrors(t *testing.T) {
	for _, pattern := range []string{"GET /echo", "POST /echo"} {
		e := Endpoint[StackQuery, Stream]{&declaredEndpoint{pattern: pattern, least: RoleViewer, in: reflect.TypeFor[StackQuery]()}}
		cfg := config(newFake())
		cfg.Routes = []Route{e.HandleStream(func(_ context.Context, _ Reader, q StackQuery, w io.Writer) error {
			if q.Stack == "early" {
				return Invalidf("rejected")
			}
			_, err := io.WriteString(w, q.Stack)
			if q.Stack == "late" {
				return errors.New("disk failed")
			}
			return err
		})}
		c := as(t, NewServer(cfg), Caller{Role: RoleViewer})
		if _, err := e.Open(t.Context(), c, StackQuery{Stack: "early"}); KindOf(err) != Invalid {
			t.Errorf("%s: error before the stream: %v", pattern, err)
		}
		for text, want := range map[string]error{"a&b=c": nil, "late": io.ErrUnexpectedEOF} {
			body, err := e.Open(t.Context(), c, StackQuery{Stack: text})
			if err != nil {
				t.Fatal(err)
			}
			got, err := io.ReadAll(body)
			body.Close()
			if string(got) != text || !errors.Is(err, want) {
				t.Errorf("%s: got %q, %v; want %q, %v", pattern, got, err, text, want)
			}
		}
	}
}

func TestActionPayloadIsStrictAndHidden(t *testing.T) {
	a := Action[StackQuery]{Kind: "test"}
	op := a.With(Operation{}, StackQuery{Stack: "marker"})
	if got, err := a.Payload(op); err != nil || got.Stack != "marker" {
		t.Errorf("got %+v, %v", got, err)
	}
	if shown := fmt.Sprintf("%+v", op.Payload); shown != stars {
		t.Errorf("fmt shows %s", shown)
	}
	if _, err := (Action[struct{}]{}).Payload(op); KindOf(err) != Invalid {
		t.Errorf("unknown field: %v", err)
	}
}
