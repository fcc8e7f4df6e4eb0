package policy

import (
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestPermanentExemption(t *testing.T) {
	read := func(fields string) (Source, error) {
		text := "exemptions: [{rule: baseline/privileged, stack: shop, " + fields + "}]"
		return LoadSource(fstest.MapFS{ExemptionsFile: {Data: []byte(text)}})
	}
	if _, err := read("until: never"); err == nil || !strings.Contains(err.Error(), "reason") {
		t.Errorf("without a reason: %v", err)
	}
	src, err := read("until: never, reason: It manages disks.")
	if err != nil {
		t.Fatal(err)
	}
	engine, err := New(t.Context(), Options{Source: src})
	if err != nil {
		t.Fatal(err)
	}
	web := manifest.Service{Name: "web", Containers: []manifest.Container{{Name: "web", Image: "a", Privileged: true}}}
	now := time.Date(2500, 1, 1, 0, 0, 0, 0, time.UTC)
	stack := manifest.Stack{Name: "shop", Services: []manifest.Service{web}}
	v, err := engine.Review(t.Context(), Input{Gate: RevisionGate, Stack: stack, Now: now})
	if err != nil || !v.Allowed() || len(v.Findings) != 1 {
		t.Fatalf("%+v, %v", v, err)
	}
	if message := v.Findings[0].Problem().Message; !strings.HasSuffix(message, "permanently: It manages disks.") {
		t.Error(message)
	}
	if !v.Until.IsZero() || !engine.Renew(now).IsZero() {
		t.Errorf("the verdict expires: %v, %v", v.Until, engine.Renew(now))
	}
}

func TestSealedValuesAreNotLiteralSecrets(t *testing.T) {
	sealed := manifest.Placeholder("", "PW")
	got := secretEnv(map[string]string{"PASSWORD": sealed, "URL": "db://u:" + sealed + "@db", "TOKEN": "abc" + sealed})
	if len(got) != 1 || got[0] != "TOKEN" {
		t.Errorf("literal secrets: %v", got)
	}
}
