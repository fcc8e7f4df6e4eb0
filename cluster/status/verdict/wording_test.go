package verdict

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
)

func TestSplitAdvice(t *testing.T) {
	for _, c := range [][2]string{
		{"exited with code 1; restart 7 is delayed by 3s", ""},
		{"failed (it timed out; raise the limit), then again", ""},
		{`the check printed "no; run this"`, ""},
		{"the value is not set", "run `gitopsctl secret set a`; see the log"},
	} {
		message := c[0]
		if c[1] != "" {
			message += "; " + c[1]
		}
		if cause, advice := SplitAdvice(message); cause != c[0] || advice != c[1] {
			t.Errorf("%s: got %q and %q", message, cause, advice)
		}
	}
	if cause, advice := SplitAdvice("web runs privileged. Remove it"); cause != "web runs privileged" || advice != "remove it" {
		t.Errorf("got %q and %q", cause, advice)
	}
}

func TestShortCommitsKeepsImageDigests(t *testing.T) {
	const image = "nginx@sha256:8d641cd18d641cd1"
	got := ShortCommits("(team/a@sha1:8d641cd1) and sha256:0123abcd run " + image)
	if want := "(8d641cd1) and 0123abcd run " + image; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAConcernTakesItsNextStepFromItsReason(t *testing.T) {
	notice := Notice{}
	notice.ID = catalog.NodeDiskFull
	notice.Message = "the disk is full"
	notice.Reason = notice.Advise("enlarge it") // no verb that the search knows
	c := Concerns(Evidence{Notices: []Notice{notice}})[0]
	if c.Message != "the disk is full; enlarge it" || c.Cause != "the disk is full" || c.Next != "enlarge it" {
		t.Errorf("got %+v", c)
	}
}
