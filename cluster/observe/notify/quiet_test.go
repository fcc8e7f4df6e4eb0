package notify

import (
	"slices"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/sim"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// homeServer returns the files of a proxy, an application and its database. The host api.test leads to a NAS that is off.
func homeServer(proxyVersion string) map[string]string {
	const network = "networks: {default: {name: home}}\n"
	return map[string]string{
		"edge/Caddyfile": "http://shop.test {\n reverse_proxy app:8000\n}\nhttp://api.test {\n reverse_proxy 192.0.2.9:5001\n}\n",
		"edge/compose.yaml": network + `services:
  proxy:
    image: good:` + proxyVersion + `
    restart: always
    environment: {ROLE: proxy, PORT: "80", APP: "app:8000"}
    ports: ["80:80"]
    volumes: ["./Caddyfile:/etc/caddy/Caddyfile:ro"]
`,
		"shop/compose.yaml": network + `services:
  app: {image: "good:1", restart: always, environment: {ROLE: app, PORT: "8000", STORE: "store:5432"}}
`,
		"data/compose.yaml": network + `services:
  store: {image: "good:1", restart: always, environment: {ROLE: store, PORT: "5432", SLOW: long}}
`,
	}
}

func TestQuietDayRaisesNoAlert(t *testing.T) {
	c := sim.NewCluster(1, 1, t.TempDir())
	push := func(proxyVersion string) {
		if err := c.Push(t.Context(), homeServer(proxyVersion), "", ""); err != nil {
			t.Fatal(err)
		}
	}
	const backupTime = 12 * time.Minute // longer than the period of requests
	events := map[time.Duration]func(){
		0:             func() { push("1") },
		1 * time.Hour: func() { c.HoldForBackup("shop", "app", backupTime) },
		2 * time.Hour: func() { c.HoldForBackup("data", "store", backupTime) },
		3 * time.Hour: func() { c.Reboot(40 * time.Second) },
		4 * time.Hour: func() { push("2") },
	}
	r := receiver{to: atOnce}
	var deployed []string
	var index uint64
	for at := time.Duration(0); at < 24*time.Hour; at += passInterval {
		if event := events[at]; event != nil {
			event()
		}
		if broken := c.Run(passInterval); broken != nil {
			t.Fatalf("after %s: %s: %s", at, broken.Promise, broken.Detail)
		}
		if index == c.Index() && at%idleInterval != 0 {
			continue
		}
		index = c.Index()
		frame := c.Frame()
		for _, n := range r.step(frame.View, api.EvidenceIn(frame.View, frame.Time)) {
			if n.Kind == kindDeployed && n.Severity == api.NotifySeverityInfo {
				deployed = append(deployed, n.Stack)
			} else {
				t.Errorf("after %s: %s", at, n.text())
			}
		}
	}
	if slices.Sort(deployed); !slices.Equal(deployed, []string{"data", "edge", "edge", "shop"}) {
		t.Errorf("deployed %v", deployed)
	}
	isNoted := false
	for _, e := range state.Sites.All(c.Frame().View) {
		isNoted = isNoted || e.Value.IsOutside
	}
	if _, err := c.GetPort("shop.test", 80); err != nil || !isNoted {
		t.Errorf("the shop answers with the error %v; the NAS has a note: %v", err, isNoted)
	}
}
