package onboard

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestInitAdviceLeadsToWhatComposeRan(t *testing.T) {
	const service = "services: {app: {image: x}}"
	const fixed = "{services: {app: {image: x, networks: {edge: {ipv4_address: '%s'}}}}, networks: {edge: {external: true}}}"
	o := compose.Options{Root: t.TempDir(), Source: "home"}
	check(t, os.CopyFS(o.Root, fstest.MapFS{
		"media/compose.yaml":     {Data: []byte("include:\n  - player.yaml\n  # - tagger.yaml\n  #- path: ./off/compose.yaml\n")},
		"media/player.yaml":      {Data: []byte(service)},
		"media/tagger.yaml":      {Data: []byte(service)},
		"media/off/compose.yaml": {Data: []byte(service)},
		"dns/compose.yaml":       {Data: fmt.Appendf(nil, fixed, "172.30.0.53")},
		"vpn/compose.yaml":       {Data: fmt.Appendf(nil, fixed, "${IP}")},
	}))
	result, err := Inspect(t.Context(), o, time.Time{})
	check(t, err)
	said := fmt.Sprint(result.Problems)
	entry := regexp.MustCompile("`(.name: dns.*?)`").FindStringSubmatch(said)
	if entry == nil || manifest.HasErrors(result.Problems) || !strings.Contains(said, "--var IP=VALUE") {
		t.Fatal(said)
	}
	follow := strings.NewReplacer("\nstacks:\n", "\nstacks:\n  - "+entry[1]+"\n", "# backup:", "backup:")
	o.Settings = []byte(follow.Replace(result.Files[0].Content))
	o.Vars = map[string]string{"IP": "172.30.0.54"}
	b, err := compose.Load(t.Context(), o)
	check(t, err)
	if len(b.Stacks) != 3 || b.Stacks[0].Networks[0].Subnet != "172.30.0.0/24" || !b.Stacks[0].HasBackups {
		t.Errorf("%s\ngives %+v with %v", o.Settings, b.Found, b.Problems)
	}
}
