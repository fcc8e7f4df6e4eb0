package state

import "testing"

func TestReasonNamesTask(t *testing.T) {
	for message, want := range map[string]string{
		"shop/web.1.2: exited with code 1":                                      "shop/web.1.2",
		"web: shop/web.1.2: exited with code 1; what migrate did is not undone": "shop/web.1.2",
		"it waits for shop/my.web.10.21.":                                       "shop/my.web.10.21",
		"shop/web: 1 of 2 tasks failed":                                         "",
		"eshop/web.1.2: exited with code 1":                                     "",
		"shop/../blog/web.1.2":                                                  "",
		"shop/.1.2 shop/1.2 shop/web.1.x":                                       "",
	} {
		if got := (Reason{Message: message}).Task("shop"); got != want {
			t.Errorf("%q names %q, want %q", message, got, want)
		}
	}
}

func TestNextStepIsDeclared(t *testing.T) {
	why := Reason{Message: "it is full"}.Advise("enlarge %s", "it") // no verb that the search knows
	for _, c := range []struct {
		why         Reason
		cause, next string
	}{
		{why, "it is full", "enlarge it"},
		{why.Advise("Then run it"), "it is full", "enlarge it. Then run it"},
		{Reason{Message: "web: "}.Quote(why), "web: it is full", "enlarge it"},
		{why.Restate("web: %s", why.Message), "web: it is full", "enlarge it"},
		{why.Restate("hidden"), "hidden", ""},
	} {
		if cause, next := c.why.Split(); cause != c.cause || next != c.next || c.why.Next != c.next {
			t.Errorf("%#v: got %q and %q", c.why, cause, next)
		}
	}
}

func TestOlderLogKeepsTheNextStepInTheMessage(t *testing.T) {
	why := Reason{Message: "it is full"}.Advise("free some space")
	stored := ForFormat(&Service{Reason: why}, CausesFormat).Reason
	if stored.Next != "" || !stored.SameAs(why) {
		t.Errorf("format 7 stores %#v", stored)
	}
	if _, next := stored.Advise("try again").Split(); next != "free some space; try again" {
		t.Errorf("got %q", next)
	}
}
