package admission

import (
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func TestPasswordInURLBecomesACredential(t *testing.T) {
	for _, c := range [][4]string{
		{"https://me:s%2Fcret@h.test/o/r.git", "", "https://me@h.test/o/r.git", "s/cret"},
		{"https://me:unused@h.test/o/r.git", "token", "https://me@h.test/o/r.git", "token"},
		{"https://h.test/o/r.git", "", "https://h.test/o/r.git", ""},
		{"git@h.test:o/r.git", "", "git@h.test:o/r.git", ""},
	} {
		if src := SourceOf(api.SourceSpec{URL: c[0], Token: c[1]}); src.URL != c[2] || src.Credentials.Token != c[3] {
			t.Errorf("%s: got %s with the token %q", c[0], src.URL, src.Credentials.Token)
		}
	}
}
