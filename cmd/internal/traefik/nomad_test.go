//go:build acceptance

package traefik

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cmd/internal/formats"
	"github.com/gitopsd/gitopsd/fixtures/kit/rendertest"
	"github.com/gitopsd/gitopsd/sync/compose"
)

func TestMain(m *testing.M) { rendertest.MainWithRenderer(m) }

const taggedJob = `job "shop" {
  group "web" {
    network {
      port "http" { to = 80 }
      port "admin" {
        static = 9000
        to     = 81
      }
    }
    service {
      name = "shop"
      port = "http"
      tags = ["traefik.http.routers.$${NOMAD_JOB_NAME}.rule=Host(~shop.test~)", "traefik.http.routers.shop.entrypoints=https"]
    }
    service {
      name = "admin"
      tags = [
        "traefik.http.routers.admin.rule=Host(~admin.test~)", "traefik.http.routers.admin.middlewares=%s",
        "traefik.http.services.admin.loadbalancer.server.port=9000",
        "traefik.http.middlewares.lan.ipallowlist.sourcerange=192.0.2.0/24",
        "traefik.http.middlewares.auth.basicauth.users=a:b", "traefik.http.middlewares.geo.plugin.geoblock.allow=CH",
      ]
    }
    task "app" {
      driver = "docker"
      config { image = "app:1" }
    }
  }
}`

func TestNomadTags(t *testing.T) {
	const shop = "shop.test:80 [traefik-review];"
	for middleware, want := range map[string]string{
		"lan@nomad": shop + "admin.test:81 [traefik-review lan];lan",
		"auth":      shop + "admin.test:81 [traefik-review auth];", // closed until the rule is defined
		`auth", "traefik.http.routers.admin.entrypoints=internal`: shop + "admin.test:81 [entrypoint-internal traefik-review auth];",

		"geo":          shop,
		"${meta.auth}": shop,
	} {
		for _, settings := range []string{
			"stacks: [{name: shop, path: shop, format: nomad}]\n",
			"stacks:\n  - path: shop\n    format: nomad\n    services:\n      web: {replicas: 1}\n  - path: other\n",
		} {
			o := compose.Options{Root: t.TempDir(), Source: "home", Readers: formats.Readers}
			writeFiles(o.Root, map[string]string{
				"gitops.yaml": settings, "other/compose.yaml": "services: {a: {image: a}}",
				"shop/job.nomad": strings.ReplaceAll(fmt.Sprintf(taggedJob, middleware), "~", "`"),
			})
			writeFiles(o.Root, must(Convert(t.Context(), o)).Files)
			if again := must(Convert(t.Context(), o)); len(again.Files) > 0 {
				t.Errorf("a second run changed %v", again.FileNames())
			}
			b, got := must(compose.Load(t.Context(), o)), ""
			for _, stack := range b.Stacks {
				for _, r := range stack.Services[0].Routes {
					got += fmt.Sprintf("%s:%d %v;", r.Host, r.Port, r.Access)
				}
				for name := range stack.AccessRules {
					got += name
				}
			}
			if got != want {
				t.Errorf("%s: got %s, want %s; %s", middleware, got, want, rendertest.Problems(b))
			}
		}
	}
}
