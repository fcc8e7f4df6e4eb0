package manifest

import (
	"flag"
	"os"
	"regexp"
	"strings"
	"testing"
)

var updateGuide = flag.Bool("update", false, "write the inventory's table into the guide")

func TestInventoryIsCompleteAndInTheGuide(t *testing.T) {
	kinds := []DataKind{DataVolume, DataDirectory, DataWorkCopy, DataHostPath, DataShared}
	guards := []Guard{GuardOverlap, GuardApproval, GuardMigration, GuardNode, GuardBackup, GuardMove, GuardSize}
	if len(kinds) != len(inventory) || len(guards) != len(allGuards) {
		t.Fatal("the test does not list all kinds and guards")
	}
	row := func(title string, cell func(DataKind) string) string {
		cells := []string{title}
		for _, kind := range kinds {
			if cell(kind) == "" {
				t.Errorf("%q has no entry for %q", kind, title)
			}
			cells = append(cells, cell(kind))
		}
		return "| " + strings.Join(cells, " | ") + " |\n"
	}
	table := []string{row("Guard", func(k DataKind) string { return string(k) }), strings.Repeat("|---", len(kinds)+1) + "|\n"}
	for _, guard := range guards {
		table = append(table, row(string(guard), func(k DataKind) string { return inventory[k][guard] }))
	}
	const guide = "../../docs/reference/data.md"
	want := strings.Join(table, "")
	page, err := os.ReadFile(guide)
	if err == nil && *updateGuide {
		page = regexp.MustCompile(`\| Guard .*\n(\|.*\n)*`).ReplaceAllLiteral(page, []byte(want))
		err = os.WriteFile(guide, page, 0o644)
	}
	if err != nil || !strings.Contains(string(page), want+"\n") {
		t.Errorf("%s lacks the current table; run the test with -update (%v)", guide, err)
	}
}
