package compose

import (
	"testing"
)

func TestJoinedServiceIsNotRestartedByDefault(t *testing.T) {
	const joined = "\n  app: {image: app, network_mode: 'service:vpn'}"
	for text, keeps := range map[string]bool{
		"vpn: {image: vpn}":          false,
		"vpn: {image: vpn}" + joined: true,
		"vpn: {image: vpn, x-gitops: {restartUnhealthy: true}}" + joined: false,
	} {
		b := load(t, Options{Root: writeTree(t, map[string]string{"s/compose.yaml": "services:\n  " + text})})
		if got := b.Stacks[0].Service("vpn").KeepUnhealthy; got != keeps {
			t.Errorf("%s: KeepUnhealthy is %t", text, got)
		}
	}
}
