package buildinfo

import "testing"

func TestChoose(t *testing.T) {
	for _, c := range []struct{ linked, recorded, want string }{
		{"v1.2.3", "v1.0.0", "v1.2.3"},
		{"dev", "(devel)", "dev"},
		{"unknown", "v1.2.3", "v1.2.3"},
		{"dev", "v0.0.0-20260102030405-0123456789ab", "v0.0.0-0123456789ab"},
		{"", "v1.2.4-0.20260102030405-0123456789ab+dirty", "v1.2.4-0123456789ab+dirty"},
		{"dev", "v1.3.0-rc.1.0.20260102030405-0123456789ab", "v1.3.0-rc.1-0123456789ab"},
		{"v1.2.3-a-very-long-name-of-a-release", "", "v1.2.3-a-very-long-name-of-a-rel"},
	} {
		if got := choose(c.linked, c.recorded); got != c.want {
			t.Errorf("choose(%q, %q) = %q, want %q", c.linked, c.recorded, got, c.want)
		}
	}
}
