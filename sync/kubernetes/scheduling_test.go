package kubernetes_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestBudgetBesideAnAutoscaler(t *testing.T) {
	const objects = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {strategy: {rollingUpdate: {maxSurge: 0}},
 template: {spec: {containers: [{name: a, image: a, resources: {requests: {cpu: 1}}}]}}}}
---
{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: web},
 spec: {minReplicas: %d, maxReplicas: 6, scaleTargetRef: {kind: Deployment, name: web}}}
---
{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: web}, spec: {%s, selector: {}}}`
	own := func(keys string) string { return "services: {web: {autoscale: {max: 6, cpu: 50%, " + keys + "}}}" }
	for _, c := range []struct {
		least         int
		budget, entry string
		want          manifest.Disruption
	}{
		{3, "minAvailable: 2", "", manifest.Disruption{MinAvailable: 2}},
		{2, "minAvailable: 50%", "", manifest.Disruption{MinAvailable: 50, Percent: true}},
		{1, "maxUnavailable: 1", "", manifest.Disruption{MaxUnavailable: 1}},
		{1, "minAvailable: 1", "", manifest.Disruption{}},
		{3, "minAvailable: 90%", "", manifest.Disruption{}},
		{1, "minAvailable: 2", own("min: 3"), manifest.Disruption{MinAvailable: 2}},
		{3, "minAvailable: 2", own("min: 2"), manifest.Disruption{}},
		{3, "minAvailable: 2", own(`min: 3, schedule: [{cron: "0 0 * * *", min: 1}]`), manifest.Disruption{}},
	} {
		b := load(t, manifests(t, c.entry, fmt.Sprintf(objects, c.least, c.budget)))
		if len(b.Stacks) != 1 {
			t.Fatalf("%+v: %s", c, problemsOf(b))
		}
		isNoted := strings.Contains(problemsOf(b), "would allow no update")
		if got := b.Stacks[0].Services[0].Disruption; got != c.want || isNoted != (got == manifest.Disruption{}) {
			t.Errorf("%+v: got %+v\n%s", c, got, problemsOf(b))
		}
	}
}
