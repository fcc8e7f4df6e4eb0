package settings

import (
	"testing"
)

func TestUnlistedClusterIsAnError(t *testing.T) {
	for _, c := range []struct {
		clusters, name string
		isValid        bool
	}{
		{"{eu: {}, us: {}}", "us", true},
		{"{eu: {}, us: {}}", "usa", false},
		{"{eu: {}, us: {}}", "", false},
		{"{preview: {}}", "", true},
		{"{eu: {}}", "", true},
		{"{eu: {}}", "ue", false},
		{"{}", "us", true},
	} {
		file, faults := Parse("gitops.yaml", []byte("clusters: "+c.clusters), []string{"compose"})
		if fault := file.CheckCluster(c.name); len(faults) > 0 || (fault == nil) != c.isValid {
			t.Errorf("%+v: got %v, %v", c, fault, faults)
		}
	}
}
