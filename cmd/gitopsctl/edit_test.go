package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/gitopsd/gitopsd/sync/compose"
)

func TestEditCheckoutAppliesAllOrNothing(t *testing.T) {
	const before, after = "name: s\nservices: {web: {image: a:1}} # c", "name: s\nservices: {web: {image: b:2}} # c"
	for second, want := range map[string]string{
		"s/web=b:2": after, "s/db=b:2": before, "s/web": before, "web=NOT VALID": before,
	} {
		file := filepath.Join(t.TempDir(), "compose.yaml")
		if err := os.WriteFile(file, []byte(before), 0o600); err != nil {
			t.Fatal(err)
		}
		o := &renderOptions{path: filepath.Dir(file)}
		_, _, err := editCheckout(t.Context(), o, []string{"web=a:2", second}, (*compose.Editor).SetImage, "")
		got, _ := os.ReadFile(file)
		if info, _ := os.Stat(file); string(got) != want || (err == nil) != (want == after) || info.Mode() != 0o600 {
			t.Errorf("%s: %q with mode %v, error %v", second, got, info.Mode(), err)
		}
	}
}
