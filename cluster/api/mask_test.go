package api

import (
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A container that comes or goes is shown whole, but for its secrets.
func TestMaskElement(t *testing.T) {
	got := maskChange(manifest.Change{Path: "containers[db]", New: `{"command":["redis-server","--requirepass","hunter2","--port","80"],"env":{"A":"b","DB_PASSWORD":"hunter2"}}`})
	if want := `{"command":["redis-server","--requirepass","***","--port","80"],"env":{"A":"b","DB_PASSWORD":"***"}}`; got.New != want {
		t.Errorf("got  %s\nwant %s", got.New, want)
	}
}

func TestMaskKeepsNamesAndHidesPasswords(t *testing.T) {
	c := manifest.Change{Path: "containers[web].env", New: `{"APP_NAME":"my-auth-service","DB_PASSWORD":"hunter2"}`}
	for range 2 { // the server masks, and then the formatter
		if c = maskChange(c); c.New != `{"APP_NAME":"my-auth-service","DB_PASSWORD":"***"}` {
			t.Fatalf("got %s", c.New)
		}
	}
}
