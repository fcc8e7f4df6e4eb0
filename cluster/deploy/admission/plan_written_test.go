package admission

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/data"
)

func TestNewerFileKeepsItsNameUntilTheCopyIsCurrent(t *testing.T) {
	change := data.MountChange{Stack: "shop"}
	earlier := mountFindings{change: {NewerFile: "shown"}}
	if got := withEarlierNames(mountFindings{change: {NewerFile: "later"}}, earlier)[change]; got.NewerFile != "shown" {
		t.Errorf("another write has changed the reason that a user may be approving: %+v", got)
	}
	if got := withEarlierNames(mountFindings{change: {KeepsFiles: true}}, earlier)[change]; !got.KeepsFiles {
		t.Errorf("after a new copy: %+v", got)
	}
}
