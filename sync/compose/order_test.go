package compose

import (
	"fmt"
	"strings"
	"testing"
)

func TestDefaultOrder(t *testing.T) {
	const both, neither = "true true", "false false" // start-first in updates and in rollbacks
	for keys, want := range map[string]string{
		`ports: ["80:80"], tmpfs: [/tmp], volumes: ["./conf:/conf:ro"]`:            both,
		`volumes: [data:/data], x-gitops: {shareData: true}`:                       both,
		`deploy: {update_config: {parallelism: 2}}`:                                both,
		`deploy: {update_config: {order: stop-first}}`:                             neither,
		`deploy: {rollback_config: {order: stop-first}}`:                           "true false",
		`deploy: {update_config: {order: start-first}}, devices: [/dev/ttyUSB0]`:   "true false",
		`volumes: [data:/data]`:                                                    neither,
		`volumes: [nfs:/data]`:                                                     neither,
		`volumes: [/srv/db:/data]`:                                                 neither,
		`volumes: [./db:/data]`:                                                    neither,
		`volumes: [./conf:/conf]`:                                                  neither,
		`volumes: [./conf:/conf], x-gitops: {shareData: true}`:                     both,
		`volumes: [/data]`:                                                         neither,
		`devices: [/dev/ttyUSB0]`:                                                  neither,
		`network_mode: host`:                                                       neither,
		`x-gitops: {exclusive: true}`:                                              neither,
		`x-gitops: {stateful: true}`:                                               neither,
		`mac_address: "02:00:00:00:00:01"`:                                         neither,
		`networks: {fixed: {ipv4_address: 172.30.0.9}}`:                            neither,
		`ports: [{target: 80, published: 80, mode: host}]`:                         neither,
		`ports: [{target: 80, published: 80, mode: host}], deploy: {mode: global}`: neither,
		`deploy: {mode: replicated-job}`:                                           neither,
		`deploy: {placement: {max_replicas_per_node: 1}}`:                          neither,
		`deploy: {resources: {reservations: {memory: 1g}}}`:                        neither,
	} {
		b := load(t, Options{Root: writeTree(t, map[string]string{
			"gitops.yaml": "defaults: {order: start-first}",
			"shop/conf":   "text",
			"shop/compose.yaml": `volumes: {data: , nfs: {driver_opts: {type: nfs, o: addr=nas, device: ":/db"}}}
networks: {fixed: {ipam: {config: [{subnet: 172.30.0.0/24}]}}}
services: {web: {image: "web:1", ` + keys + "}}",
		})})
		if len(b.Stacks) != 1 {
			t.Errorf("%s: %s", keys, problemText(b.Problems))
		} else if s := b.Stacks[0].Services[0]; fmt.Sprint(s.Update.StartFirst, s.Rollback.StartFirst) != want {
			t.Errorf("%s: got %t %t, want %s", keys, s.Update.StartFirst, s.Rollback.StartFirst, want)
		}
		if hasHint := strings.Contains(problemText(b.Problems), "add :ro"); hasHint != (keys == `volumes: [./conf:/conf]`) {
			t.Errorf("%s: problems: %s", keys, problemText(b.Problems))
		}
	}
}

func TestDefaultOrderRunsNoHook(t *testing.T) {
	releases := map[string]bool{}
	for _, order := range []string{"stop-first", "start-first"} {
		b := load(t, Options{Root: writeTree(t, map[string]string{
			"gitops.yaml": "defaults: {order: " + order + "}",
			"shop/compose.yaml": `x-gitops: {hooks: {preDeploy: migrate}}
services: {web: {image: "web:1"}, migrate: {image: "web:1", deploy: {mode: replicated-job}}}`,
		})})
		if len(b.Stacks) != 1 || b.Stacks[0].Service("web").Update.StartFirst != (order == "start-first") {
			t.Fatalf("%s has no effect: %s", order, problemText(b.Problems))
		}
		releases[b.Stacks[0].Service("migrate").Release] = true
	}
	if len(releases) != 1 || releases[""] {
		t.Errorf("the hook has the releases %v, want one", releases)
	}
}
