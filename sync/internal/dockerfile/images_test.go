package dockerfile

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestBaseImages(t *testing.T) {
	for text, want := range map[string]string{
		"from nginx as nginx\nCOPY --from=a:1 / /":                                 "a:1 nginx:latest",
		"ARG V=1 W=\"x\"\nARG I=${W}:$V\nFROM --platform=$BUILDPLATFORM $I":        "x:2",
		"FROM ${UNSET:-a}:1\r\nRUN --mount=type=bind,from=b:1,target=/b x\r\n":     "a:1 b:1",
		"FROM a:1 AS unused\nFROM b:1\nFROM scratch\nCOPY --from=1 / /":            "b:1",
		"FROM a:1 AS x-amd64\nFROM b:1 AS x-arm64\nFROM x-$TARGETARCH":             "a:1 b:1",
		"FROM a:1\nRUN python <<-'END'\nfrom os import x\n\tEND\nRUN x \\\nfrom y": "a:1",
		"FROM a:1\nRUN echo \"x <<y z\"\nFROM \\\n# comment\n b:1":                 "b:1",
		"# syntax=docker/dockerfile:1.7\n# escape=`\nFROM `\n a:1":                 "a:1",
		"# syntax=own/frontend:1\nFROM named\nCOPY --from=files / /":               "c:1 own/frontend:1",

		"FROM a:1\nRUN python3 << 'EOF'\nfrom pathlib import Path\nEOF\n":        "a:1",
		"FROM a:1\nCOPY <<A << \\B /\nB\nA\nFROM Users;\nB\nCOPY --from=b:1 / /": "a:1 b:1",
		"FROM a:1\r\nRUN <<EOF\r\n  EOF\r\nfrom os import x\r\nEOF\r\n":          "a:1",
		"FROM a:1\nRUN cat <<'THE END'\nfrom os import x\nTHE END":               "a:1",
		"FROM a:1\nENV A <<B\nFROM b:1\nB":                                       "b:1",
		"FROM a:1 AS base\nFROM base AS base\nFROM base":                         "a:1",
		"FROM a:1 AS x-prod\nFROM x-${TARGETSTAGE} AS prod":                      "a:1",
		"FROM a:1\nRUN echo $((1 << 2)) <<<x\nFROM b:1":                          "b:1",
		"ARG V\nARG W=1.$V.3\nFROM a:${W%.*}$TARGETVARIANT":                      "a:1.2",
		"FROM a:${V:0:1}\nCOPY --from=b:1 / /":                                   "b:1",
		"# syntax=own/frontend:1\nFROM @Base":                                    "own/frontend:1",

		"\nFROM a:$UNSET": "line 2",
		"RUN true":        "line 0",
		"\\\n\\\n":        "line 0",
	} {
		d := Parse(text)
		images, err := d.BaseImages(&manifest.Build{
			Args:     map[string]string{"V": "2"},
			Contexts: map[string]manifest.BuildContext{"named": {Image: "c:1"}, "files": {Digest: "sha256:0"}},
		}, []string{"amd64", "arm64"})
		got := strings.NewReplacer("docker.io/", "", "library/", "").Replace(strings.Join(images, " "))
		if err != nil {
			got = fmt.Sprint("line ", err.Line)
		}
		if got != want || strings.Count(d.Text, "\n") != strings.Count(text, "\n") {
			t.Errorf("%q: %s, want %s; BuildKit gets %q", text, got, want, d.Text)
		}
	}
}
