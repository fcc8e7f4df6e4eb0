package compose

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestRestartPolicyCompletesRestart(t *testing.T) {
	t.Parallel()
	for keys, want := range map[string]string{
		`restart: "no", deploy: {restart_policy: {delay: 5s}}`:                "none 0",
		`restart: "on-failure:3", deploy: {restart_policy: {delay: 5s}}`:      "on-failure 3",
		`restart: "on-failure:3", deploy: {restart_policy: {condition: any}}`: "any 0",
		`restart: on-failure, deploy: {restart_policy: {max_attempts: 2}}`:    "on-failure 2",
		`restart: always, deploy: {restart_policy: {condition: "no"}}`:        "none 0",
		`deploy: {restart_policy: {delay: 5s}}`:                               "any 0",
		`deploy: {restart_policy: {condition: on-failure, max_attempts: 0}}`:  "on-failure 0",
		`restart: "on-failure:0"`:                                             "on-failure 0",
	} {
		b := loadText(t, "services: {web: {image: x, "+keys+"}}")
		if len(b.Stacks) != 1 {
			t.Errorf("%s: %s", keys, problemText(b.Problems))
		} else if r := b.Stacks[0].Services[0].Restart; fmt.Sprint(r.Condition, " ", r.MaxAttempts) != want {
			t.Errorf("%s: got %+v, want %s", keys, r, want)
		}
	}
}

func TestCommentWithoutASpaceNamesItsFix(t *testing.T) {
	t.Parallel()
	b := loadText(t, "services:\n  web:\n    image: x\n    ports:\n      - \"80:80\"#web\n")
	if text := problemText(b.Problems); !strings.Contains(text, "compose.yaml:5: error: invalid YAML: add a space before the #") {
		t.Error(text)
	}
}

func TestBackslashJoinsTheLinesOfACommand(t *testing.T) {
	t.Parallel()
	b := loadText(t, "services:\n  web:\n    image: x\n    command: |\n      serve \\\n        --all\n")
	if got := *b.Stacks[0].Services[0].Main().Command; !slices.Equal(got, []string{"serve", "--all"}) {
		t.Errorf("the command is %q", got)
	}
}
