package accept

import (
	"bytes"
	"encoding/json"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// SourceSettings holds the settings of each source's accepted revision, for plans to compare.
const SourceSettings state.Records[json.RawMessage] = "source-settings"

func init() { state.Declare(SourceSettings) }

// storeSettings records the settings of an accepted revision, and drops those of removed sources.
func (a *acceptance) storeSettings() {
	settings := a.in.Bundle.SourceSettings
	if settings == nil {
		return
	}
	if stored, _ := SourceSettings.Get(a.v, a.in.Source); !bytes.Equal(escapeJSON(stored.Value), escapeJSON(settings)) {
		a.plan.Items = append(a.plan.Items, state.Item{SourceSettings.Put(a.in.Source, stored.Version, settings)})
	}
	for source, e := range SourceSettings.All(a.v) {
		if !a.v.Sources.Has(source) {
			a.plan.Items = append(a.plan.Items, state.Item{SourceSettings.Delete(source, e.Version)})
		}
	}
}

// escapeJSON returns JSON as the Raft log stores it, with characters such as > escaped.
func escapeJSON(data []byte) []byte {
	var escaped bytes.Buffer
	json.HTMLEscape(&escaped, data)
	return escaped.Bytes()
}

// checkEmptiedPolicy reports whether the revision would replace a policy by an empty one, as a bad merge does.
func (a *acceptance) checkEmptiedPolicy() (state.Reason, bool) {
	why := plan.Reasonf(catalog.PolicyEmptied, "the revision removes all rules and limits of the policy")
	return why, a.in.Bundle.EmptiesPolicy && a.in.Bundle.Revision != a.src.Accepted
}
