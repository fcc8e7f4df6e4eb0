package kubernetes_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

const web = `{apiVersion: v1, kind: Pod, metadata: {name: web, labels: {app: web}}, spec: {containers: [{name: a, image: a}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}
`

func ingress(name, annotations, spec, host string) string {
	return fmt.Sprintf("---\n{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: %s, annotations: {%s}},\n spec: {"+
		"rules: [{host: %s, http: {paths: [{backend: {service: {name: web, port: {number: 80}}}}]}}], %s}}\n", name, annotations, host, spec)
}

func httpRoute(name, parents, rule string) string {
	return fmt.Sprintf("---\n{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: %s},\n"+
		" spec: {parentRefs: [%s], hostnames: [a.test], rules: [{%s}]}}\n", name, parents, rule)
}

func balancer(annotations, spec string) string {
	return fmt.Sprintf("---\n{apiVersion: v1, kind: Service, metadata: {name: lb, annotations: {%s}},\n"+
		" spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 1883, targetPort: 80}], %s}}\n", annotations, spec)
}

func manifests(t *testing.T, entry, objects string) render.Options {
	return options(t, txtar.Parse([]byte("-- gitops.yaml --\nallowFrom: {lan: [192.168.0.0/16]}\n"+
		"stacks: [{name: shop, path: app, format: kubernetes, "+entry+"}]\n-- app/all.yaml --\n"+objects)))
}

const toWeb = "backendRefs: [{name: web, port: 80}]"

func TestExposures(t *testing.T) {
	const (
		internal   = `service.beta.kubernetes.io/azure-load-balancer-internal: "true"`
		otherPorts = "{ports: [1-79/tcp, 81-65535/tcp, 1-65535/udp, 1-65535/sctp]}"
	)
	class := func(name string) string { return ingress(name, "", "ingressClassName: "+name, "a.test") }
	for _, c := range []struct{ name, entry, objects, deployed, want, rule string }{
		{"no class", "", ingress("a", "", "", "a.test"), "", "a.test[]", ""},
		{"a controller", "", class("nginx"), "", "a.test[]", ""},
		{"public", "", class("external"), "", "a.test[]", ""},
		{"internal", "", class("nginx-internal"), "", "", manifest.RuleClosed},
		{"unknown", "", class("blue"), "", "", manifest.RuleClosed},
		{"annotation", "", ingress("a", "kubernetes.io/ingress.class: tailscale", "", "a.test"), "", "", manifest.RuleClosed},
		{"entry point", "", ingress("a", "traefik.ingress.kubernetes.io/router.entrypoints: vpn", "", "a.test"), "", "", manifest.RuleClosed},
		{"scheme", "", ingress("a", "alb.ingress.kubernetes.io/scheme: internal", "", "a.test"), "", "", manifest.RuleClosed},
		{"not public", "", class("non-public"), "", "", manifest.RuleClosed},
		{"private address", "", ingress("a", `appgw.ingress.kubernetes.io/use-private-ip: "true"`, "", "a.test"), "", "", manifest.RuleClosed},
		{"default class", "", ingress("a", "", "", "a.test") + "---\n{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: " +
			`{name: lan, annotations: {ingressclass.kubernetes.io/is-default-class: "true"}}}`, "", "a.test[192.168.0.0/16]", ""},
		{"mapped", "", class("lan"), "", "a.test[192.168.0.0/16]", ""},
		{"mapped to all", "allowFrom: {lan: [all]}", class("lan"), "", "a.test[]", ""},
		{"mapped to nobody", "allowFrom: {nginx: []}", class("nginx"), "", "", ""},
		{"two classes", "allowFrom: {vpn: [10.0.0.1]}", class("lan") + class("vpn"), "", "a.test[192.168.0.0/16 10.0.0.1/32]", ""},
		{"also public", "", class("lan") + class("nginx"), "", "a.test[]", ""},
		{"own range", "", ingress("a", `nginx.ingress.kubernetes.io/whitelist-source-range: "192.168.1.0/24,10.0.0.0/8"`,
			"ingressClassName: lan", "a.test"), "", "a.test[192.168.1.0/24]", ""},
		{"deployed", "", class("internal"), "a.test", "a.test[]", manifest.RuleExposed},
		{"another is deployed", "", class("internal"), "b.test", "", manifest.RuleClosed},
		{"gateway", "", httpRoute("a", "{name: envoy-internal}", toWeb), "", "", manifest.RuleClosed},
		{"listener", "", httpRoute("a", "{name: public, sectionName: admin}", toWeb), "", "", manifest.RuleClosed},
		{"two gateways", "", httpRoute("a", "{name: internal}, {name: external}", toWeb), "", "a.test[]", ""},
		{"load balancer", "", balancer("", ""), "", "1883", ""},
		{"fixed address", "", balancer("metallb.io/loadBalancerIPs: 192.0.2.1", ""), "", "1883", "kubernetes-ignored"},
		{"internal load balancer", "", balancer(internal, ""), "", "", manifest.RuleClosed},
		{"a cloud's limit", "", balancer("service.beta.kubernetes.io/azure-allowed-ip-ranges: 10.0.0.1", ""), "", "", manifest.RuleClosed},
		{"no public network", "", balancer(`load-balancer.hetzner.cloud/disable-public-network: "true"`, ""), "", "", manifest.RuleClosed},
		{"AWS's default", "", balancer("service.beta.kubernetes.io/aws-load-balancer-type: external", ""), "", "", manifest.RuleClosed},
		{"ranges in an annotation", "", balancer("service.beta.kubernetes.io/load-balancer-source-ranges: 10.0.0.0/8", ""), "",
			"1883 [" + otherPorts + " {cidr: 10.0.0.0/8, ports: [80/tcp]} {service: *, ports: [80/tcp]}]", "kubernetes-ignored"},
		{"deployed load balancer", "", balancer(internal, ""), "1883/tcp", "1883", manifest.RuleExposed},
		{"mapped load balancer", "allowFrom: {Service/lb: [10.0.0.0/8]}", balancer(internal, ""), "",
			"1883 [" + otherPorts + " {cidr: 10.0.0.0/8, ports: [80/tcp]} {service: *, ports: [80/tcp]}]", "kubernetes-ignored"},
		{"source ranges and a policy", "services: {web: {allow: {ingress: [{cidr: 10.1.0.0/16, ports: [80]}, {service: a/b}]}}}",
			balancer("", "loadBalancerSourceRanges: [10.0.0.0/8]"), "",
			"1883 [{cidr: 10.1.0.0/16, ports: [80/tcp]} {service: a/b}]", "kubernetes-ignored"},
		{"another port", `services: {web: {ports: ["8080:80"]}}`, balancer("", ""), "", "8080", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			o := manifests(t, c.entry, web+c.objects)
			o.Values.Deployed = func() []manifest.DeployedStack {
				return []manifest.DeployedStack{{Name: "shop", Open: []string{c.deployed}}}
			}
			b := load(t, o)
			if len(b.Stacks) != 1 {
				t.Fatal(problemsOf(b))
			}
			s, got, rules := b.Stacks[0].Services[0], "", ""
			for _, r := range s.Routes {
				got += fmt.Sprint(r.Host, r.AllowFrom)
			}
			for _, p := range s.Ports {
				got += fmt.Sprint(p.Published)
			}
			if s.Allow != nil {
				got += fmt.Sprint(" ", s.Allow.Ingress.Rules)
			}
			for _, p := range b.Problems {
				rules += p.Rule
			}
			if got = strings.ReplaceAll(got, "a.test [", "a.test["); got != c.want || rules != c.rule {
				t.Errorf("got %q, want %q and the rule %q\n%s", got, c.want, c.rule, problemsOf(b))
			}
		})
	}
}

func TestGatewayRedirects(t *testing.T) {
	for filter, want := range map[string]string{
		"hostname: b.test": "{https://b.test/docs 302 false}",
		"path: {type: ReplaceFullPath, replaceFullPath: /moved.html}": "{/moved.html 302 true}",
		"path: {type: ReplacePrefixMatch, replacePrefixMatch: /new}":  "{/new 302 false}",
		"scheme: https, statusCode: 301":                              "",
	} {
		rule := "matches: [{path: {value: /docs}}], filters: [{type: RequestRedirect, requestRedirect: {" + filter + "}}]"
		b, got := load(t, manifests(t, "", web+httpRoute("a", "", rule)+httpRoute("b", "", toWeb))), ""
		if len(b.Stacks) != 1 || len(b.Problems) > 0 {
			t.Fatal(problemsOf(b))
		}
		if r := b.Stacks[0].Services[0].Routes[0]; r.Path == "/docs" {
			got = fmt.Sprint(r.Redirect)
		}
		if got != want {
			t.Errorf("%s gives %q, want %q", filter, got, want)
		}
	}
}

func TestMessagesAndSmallRules(t *testing.T) {
	pod := func(container string) string {
		return "{apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {containers: [{name: a, " + container + "}]}}\n"
	}
	const secret = "image: a, env: [{name: A, valueFrom: {secretKeyRef: {name: login, key: password}}}]"
	for _, c := range []struct{ entry, objects, want string }{
		{"", web + "---\n{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: a}}", "may restrict access"},
		{"", web + "---\n{apiVersion: traefik.io/v1alpha1, kind: IngressRoute, metadata: {name: a}}", "write it as route"},
		{"", web + ingress("a", "haproxy.org/allow-list: 10.0.0.0/8", "", "a.test"), "may restrict access"},
		{"", web + httpRoute("a", "", "backendRefs: [{name: web, port: 80, weight: 0}]"), "there is no route"},
		{"", web + balancer("", "loadBalancerSourceRanges: [10.0.0.0/8]") +
			strings.NewReplacer("name: lb", "name: open", "1883", "1884").Replace(balancer("", "")), "Service open: leads to port 80/tcp of Pod web for other clients than Service lb"},
		{"", pod(`image: "a:${TAG}"`), "set substitute: true and vars: {TAG: VALUE}"},
		{"substitute: true, vars: {TAG: 2}", pod(`image: "a:${TAG}", args: ["${DAYS:-1}"]`), `"command":["${DAYS:-1}"]`},
		{"substitute: true, vars: {TAG: 2}", pod(`image: "a:${TAG}"`), `library/a:2"`},
		{"substitute: true", pod(`image: "a:${TOKEN}"`), "--plain TOKEN"},
		{"vars: {HOST: db}", pod(`image: a, args: ["${HOST}"]`), "warn: Pod web: has the text ${HOST}"},
		{"profiles: [debug]", web, "profiles has no effect with format kubernetes"},
		{"allowFrom: {a: [nobody]}", web, `allowFrom.a has "nobody"`},
		{"", pod(secret), "--env-file login password"},
		{"", strings.Replace(pod(secret), "login", "assumed", 1), `"A":"[[sealed.password.`},
		{"", web + "---\n{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: a}, spec: {egress: []}}",
			`"allow":{"ingress":{}}`},
		{"", "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {volumes: [{name: v, hostPath: {path: /a, type: FileOrCreate}}]," +
			" containers: [{name: a, image: a, volumeMounts: [{name: v, mountPath: /a}]}]}}", `"createsFile":true`},
		{"services: {web: {rollout: {deadline: 1h}}}", "{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, " +
			"spec: {template: {spec: {containers: [{name: a, image: a}]}}}}", `"deadline":"10m0s"`},
	} {
		o := manifests(t, c.entry, c.objects)
		o.SkipDecryption = true
		o.Values.Sets = append(o.Values.Sets, manifest.VariableSet{VariableScope: manifest.VariableScope{File: "assumed"}})
		b := load(t, o)
		if got := problemsOf(b) + string(manifest.Canonical(b.Stacks)); !strings.Contains(got, c.want) {
			t.Errorf("want %s in\n%s", c.want, got)
		}
	}
}

// Admission recognizes a route that has lost its backend by this subject.
func TestRouteWithoutBackendNamesItself(t *testing.T) {
	for _, rule := range []string{ingress("a", "", "", "a.test"), httpRoute("a", "", toWeb)} {
		served := load(t, manifests(t, "", web+rule)).Stacks[0].Services[0].Routes[0]
		for _, mistake := range [][2]string{{"selector: {app: web}", "selector: {app: wbe}"}, {"port: 80", "port: 81"}} {
			b := load(t, manifests(t, "", strings.Replace(web, mistake[0], mistake[1], 1)+rule))
			subjects := ""
			for _, p := range b.Problems {
				subjects += p.Subject
			}
			if subjects != manifest.RouteSubject(served.Host, served.Path) {
				t.Errorf("with %s, the subjects are %q:\n%s", mistake[1], subjects, problemsOf(b))
			}
		}
	}
}
