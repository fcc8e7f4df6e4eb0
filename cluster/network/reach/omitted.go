package reach

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// withoutOmittedName implements use_service_name_alias: false. It removes the names that a service of another stack may
// have too. Those that contain the stack or name one task stay.
func withoutOmittedName(records []names.Record, s endpoints.Service, network string) []names.Record {
	isOnNetwork := func(at manifest.Attachment) bool { return at.Network == network }
	spec := s.Manifest
	for i := 0; i < len(s.Tasks) && !slices.ContainsFunc(spec.Networks, isOnNetwork); i++ { // it is leaving the network
		spec = s.Tasks[i].Manifest
	}
	if spec.HasNameOn(network) {
		return records
	}
	_, name, _ := strings.Cut(s.Key, "/")
	shared := []string{name, "tasks." + name, "stable." + name, "canary." + name}
	isShared := func(n string) bool { return slices.Contains(shared, n) }
	records = slices.Clone(records)
	for i := range records {
		r := &records[i]
		r.Names = slices.DeleteFunc(slices.Clone(r.Names), isShared)
		r.Derived = slices.DeleteFunc(slices.Clone(r.Derived), isShared)
	}
	return records
}
