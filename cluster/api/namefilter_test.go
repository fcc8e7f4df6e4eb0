package api

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestNameFilterHidesNamesAndKeepsProse(t *testing.T) {
	f := nameFilter{
		stacks:   map[string]bool{"zzpay": true, "logs": true, "grafana": true, "redis": true},
		sources:  map[string]bool{"zzfinance": true},
		networks: map[string]bool{"zzpay_default": true},
		own:      map[string]bool{"redis": true},
	}
	for text, want := range map[string]string{
		"would take requests from stack zzpay; use another host": "would take requests from another stack; use another host",
		"shop/web takes 80/tcp from zzpay/ledger.":               "shop/web takes 80/tcp from another stack.",
		"task zzpay/ledger.1.7: it publishes the port":           "task another stack: it publishes the port",
		"kept until the changes of zzpay are deployed":           "kept until the changes of another stack are deployed",
		"secret key is limited to source zzfinance#7":            "secret key is limited to another source",
		"stack zzpay belongs to source zzfinance: rename it":     "stack zzpay belongs to another source: rename it",
		"it overlaps network zzpay_default":                      "it overlaps another network",
		"run `gitopsctl logs logs/loki`":                         "run `gitopsctl logs STACK`",
		"run `gitopsctl registry login r --username ops`":        "run `gitopsctl registry login r --username USER`",
		"stack logs publishes it":                                "another stack publishes it",
		"redis waits for stack redis":                            "redis waits for another stack",
		"run `gitopsctl logs shop/web`; its logs say more":       "",
		"pull grafana/grafana:11 and image grafana/grafana":      "",
		"grafana/compose.yaml has an error":                      "",
		`no access to stack "zzpay"`:                             "",
	} {
		if want == "" {
			want = text
		}
		if got := f.filterText(text, false); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

func TestFilteredResponseLeavesTheStateAlone(t *testing.T) {
	type response struct {
		Reasons   []state.Reason
		ByService map[string]*state.Reason
		StoppedBy string
		Text      string
	}
	const message = "stack logs has it"
	stored := response{
		[]state.Reason{{Message: message}}, map[string]*state.Reason{"web": {Message: message}}, "logs", message,
	}
	names := func() *nameFilter { return &nameFilter{stacks: map[string]bool{"logs": true}} }
	got, _ := forCaller(&recorder{names: names}, stored).(response)
	if got.Reasons[0].Message != "another stack has it" || *got.ByService["web"] != got.Reasons[0] ||
		got.StoppedBy != "another stack" || got.Text != message {
		t.Errorf("filtered: %+v", got)
	}
	if stored.Reasons[0].Message != message || stored.ByService["web"].Message != message {
		t.Errorf("the original has changed: %+v", stored)
	}
}
