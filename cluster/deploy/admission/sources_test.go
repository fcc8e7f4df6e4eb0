package admission

import (
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func TestCredentialsLeaveTheURL(t *testing.T) {
	for _, c := range [][5]string{
		{"https://me:s%2Fcret@h.test/o/r.git", "", "https://h.test/o/r.git", "me", "s/cret"},
		{"https://me:unused@h.test/o/r.git", "token", "https://h.test/o/r.git", "me", "token"},
		{"https://ghp_token@h.test/o/r.git", "", "https://h.test/o/r.git", "ghp_token", ""},
		{"https://h.test/o/r.git", "", "https://h.test/o/r.git", "", ""},
		{"git@h.test:o/r.git", "", "git@h.test:o/r.git", "", ""},
	} {
		src := SourceOf(api.SourceSpec{URL: c[0], Token: c[1]})
		if src.URL != c[2] || src.Credentials.Username != c[3] || src.Credentials.Token != c[4] {
			t.Errorf("%s: got %s with %+v", c[0], src.URL, src.Credentials)
		}
	}
}
