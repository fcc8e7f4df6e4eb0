package filediff

import (
	"io"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestTextsReadsSmallTextFilesOnce(t *testing.T) {
	blobs := map[string]string{"text": "upstream web", "binary": "web\x00", "large": strings.Repeat("x", maxSearchedSize+1)}
	reads := 0
	texts := Opener(func(digest string) (io.ReadCloser, error) {
		reads++
		return io.NopCloser(strings.NewReader(blobs[digest])), nil
	}).Texts()
	for _, target := range []string{"/a", "/b"} {
		for digest, want := range map[string]string{"text": "upstream web", "binary": "", "large": ""} {
			if got := texts(manifest.Mount{Digest: digest, Target: target})[target]; got != want {
				t.Errorf("%s at %s: got %.20q", digest, target, got)
			}
		}
	}
	if reads != len(blobs) {
		t.Errorf("%d reads of %d blobs", reads, len(blobs))
	}
}
