package sentence

import "testing"

func TestWithoutRestoreOffer(t *testing.T) {
	const (
		command = "`gitopsctl rollback shop 01234567 --with-data`"
		partial = "shop_rows is too large, so `gitopsctl rollback shop --with-data --partial` restores only the rest, which may not work alone"
		others  = ", which also sets aside the writes of wiki/wiki"
		before  = "shop/web.1.2: shop.test answers 500 (before: 200)"
	)
	for _, offer := range []string{
		" (" + command + " restores the data from before" + others + ")",
		" (" + command + " restores its own)",
		" (" + partial + ")",
		"; wait, push a fix, or run " + command + " to roll back code and data" + others,
		": push a fix, or run " + command + " to roll back code and data",
		"; push a fix, or restore a backup: " + partial,
		"; if it cannot read the newer data, run " + command,
		"; if it cannot read the newer data, restore a backup: " + partial,
	} {
		for _, after := range []string{"", "; there is no checkpoint of shop_files (it is too large)"} {
			if got := WithoutRestoreOffer(before + offer + after); got != before+after {
				t.Errorf("%q leaves %q", offer, got)
			}
		}
	}
	const lossless = before + "; push a fix, or run `gitopsctl rollback shop` to roll back anyway"
	if got := WithoutRestoreOffer(lossless); got != lossless {
		t.Errorf("got %q", got)
	}
}
