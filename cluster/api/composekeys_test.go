package api

import (
	"encoding/json"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/golden"
)

func TestWebUIHasTheComposeKeys(t *testing.T) {
	table, err := json.MarshalIndent(composeKeys, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	golden.File(t, "web/ui/src/api/compose-keys.json", string(table)+"\n", *update)
}
