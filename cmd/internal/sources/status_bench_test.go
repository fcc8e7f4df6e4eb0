package sources

import (
	"fmt"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// BenchmarkStatus measures how long a node takes to derive the status of 1,000 stacks, with concerns and verdicts.
func BenchmarkStatus(b *testing.B) {
	f := newFleet(b, 1000, fleetStack)
	reader := api.NewReader(f.node, f.node.Host().Live, api.Caller{Role: api.RoleViewer})
	for b.Loop() {
		began := time.Now()
		st, err := reader.Status("")
		took := time.Since(began)
		if err != nil || len(st.Verdicts) != 1000 {
			b.Fatalf("the status has %d verdicts: %v", len(st.Verdicts), err)
		}
		fmt.Printf("\nfigure status: %g\n", took.Seconds()*1000)
	}
}
