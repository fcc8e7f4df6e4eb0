package diskspace

import (
	"slices"
	"testing"
)

// Each stored release of each stack adds its images.
func TestAddingAKnownStackCopiesNothing(t *testing.T) {
	r := references{}
	r.add("image", 0, "wiki", "blog", "wiki", "shop")
	if allocations := testing.AllocsPerRun(3, func() { r.add("image", 1, "shop") }); allocations > 0 {
		t.Errorf("it allocates %.0f times", allocations)
	}
	if got := r["image"].stacks; !slices.Equal(got, []string{"blog", "shop", "wiki"}) {
		t.Errorf("the stacks are %v", got)
	}
}
