package explain

import (
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
)

// withoutRows are the IDs that the status of a cluster never has, apart from the problems of files.
var withoutRows = slices.Concat(
	// Errors of the API, and answers to commands.
	strings.Fields(`api.conflict api.denied api.internal api.invalid api.noquorum api.notfound api.toolarge
		events.gap node.restricted volume.last-copy`),
	// Warnings of a plan.
	strings.Fields(`plan.client-hidden plan.downtime plan.image-changed plan.image-missing plan.image-unchecked
		plan.loosened plan.loss plan.merge-unchecked plan.out-of-sync plan.uncompared policy.limits policy.test-failed
		plan.head-commit port.moves`),
	// Events, and why a task was created or stopped.
	strings.Fields(`address.moved autoscale.changed autoscale.woken copy.evicted copy.kept job.history job.replaced
		job.scheduled job.tick network.ipv6-failed node.returned overlay.restored person policy.changed policy.loosened
		process.exec restore.resumed standby.switched-over task.backoff task.displaced task.fenced task.preempted
		task.rebalanced task.recovered task.resolving task.scale task.undrained task.update volume.chosen volume.failed
		volume.kept volume.removal-canceled volume.removed volume.succeeded`),
	// Notifications that have no concern.
	strings.Fields("cluster.standstill service.flapping"),
)

// isProblemOfFile reports whether a reader or a check of files gives an ID. Those of other packages have no dot.
func isProblemOfFile(id, where string) bool {
	return strings.HasPrefix(where, "sync/") || strings.HasPrefix(where, "reconcile/placement/team/") || !strings.Contains(id, ".")
}

func TestEachReasonHasARow(t *testing.T) {
	for id, where := range idsOf(t, os.DirFS("../../..")) {
		hasRow := slices.Contains(catalog.IDs(), id)
		isExempt := slices.Contains(withoutRows, id)
		switch {
		case hasRow && isExempt:
			t.Errorf("%q has a row, so remove it from withoutRows", id)
		case hasRow && catalog.Lookup(id).Alert == catalog.Undeclared:
			t.Errorf("the row of %q in reconcile/catalog needs an alert class", id)
		case !hasRow && !isExempt && !isProblemOfFile(id, where):
			t.Errorf("%s: give %q a row in reconcile/catalog, or add it to withoutRows if no status can have it", where, id)
		}
	}
}

func TestEachIDIsDeclaredOnceAndUsed(t *testing.T) {
	declaration := regexp.MustCompile(`(?m)^\t(\w+) += "(.+?)"`)
	copied := regexp.MustCompile(`(?m)(?:^(?:const |\t)[rR]eason\w* += |\bID(?::| ==| !=) |Reasonf\()"(.+?)"`)
	use := regexp.MustCompile(`\bcatalog\.(\w+)`)
	tree := os.DirFS("../../..")
	var declared []string
	isUsed := map[string]bool{}
	err := fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && name != "." && strings.HasPrefix(entry.Name(), "."), name == "fixtures":
			return fs.SkipDir
		case !strings.HasSuffix(name, ".go"), strings.HasSuffix(name, "_test.go"):
			return nil
		}
		text, err := fs.ReadFile(tree, name)
		if strings.HasPrefix(name, "reconcile/catalog/") {
			for _, match := range declaration.FindAllStringSubmatch(string(text), -1) {
				declared = append(declared, match[1])
			}
			return err
		}
		for _, match := range copied.FindAllStringSubmatch(string(text), -1) {
			if slices.Contains(catalog.IDs(), match[1]) {
				t.Errorf("%s spells out %q; use its constant in reconcile/catalog", name, match[1])
			}
		}
		for _, match := range use.FindAllStringSubmatch(string(text), -1) {
			isUsed[match[1]] = true
		}
		return err
	})
	if err != nil || len(declared) < len(withoutRows) {
		t.Fatalf("found %d constants: %v", len(declared), err)
	}
	for _, name := range declared {
		if !isUsed[name] {
			t.Errorf("nothing gives catalog.%s", name)
		}
	}
}
