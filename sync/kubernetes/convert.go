package kubernetes

import (
	"cmp"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/internal/podpolicy"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// converter turns the objects of one stack into its services.
type converter struct {
	*loader
	stack   *render.Converter
	out     *manifest.Stack //inplace:ok it is being built, and nothing else has it yet
	blobs   map[string]manifest.BlobRef
	objects []*object //inplace:ok they are collected for one stack
	network string

	deployed map[string]manifest.DeployedWorkload // by service name
	open     []string                             // see [manifest.DeployedStack.Open]
	external []string                             // see [manifest.DeployedStack.ExternalVolumes]
	names    map[*object]string                   // of the services of workloads

	workloads  []*workload               //inplace:ok they are collected for one stack
	data       map[reference]*dataObject // ConfigMaps and Secrets
	binaryKeys map[reference][]string    // of ConfigMaps; they become files but not variables
	claims     map[reference]claim
	bound      map[*object]bool // the PersistentVolumes that have a claim
	requests   map[reference]*claimRequest
	services   map[reference]*service
	aliases    map[string]string // the names of ExternalName Services

	manyWriters []manifest.Mount   // of the claims that are ReadWriteMany
	released    map[*object]string // the PersistentVolumes whose claim has left Git, with its name
	policies    []podpolicy.Policy
	routeCount  routeCount
}

// reference names an object.
type reference struct{ kind, namespace, name string }

func (o *object) ref(kind, name string) reference { return reference{kind, o.namespace, name} }

// steps convert the objects, in this order. Each lists kinds by API group.
var steps = []struct {
	kinds   string
	convert func(*converter, *object)
}{
	{"/ConfigMap /Secret", (*converter).readData},
	{"external-secrets.io/ExternalSecret", (*converter).readExternalSecret},
	{"bitnami.com/SealedSecret", (*converter).readSealedSecret},
	{"/PersistentVolumeClaim", (*converter).readClaim},
	{serviceKinds, (*converter).readWorkload},
	{jobKinds, (*converter).readWorkload},
	{"/Service", (*converter).readService},
	{"networking.k8s.io/Ingress", (*converter).readIngress},
	{"gateway.networking.k8s.io/HTTPRoute gateway.networking.k8s.io/GRPCRoute", (*converter).readHTTPRoute},
	{"networking.istio.io/DestinationRule", (*converter).readDestinationRule},
	{"networking.istio.io/VirtualService", (*converter).readVirtualService},
	{"networking.istio.io/DestinationRule", (*converter).noteUnusedRule},
	{"autoscaling/HorizontalPodAutoscaler", (*converter).readAutoscaler},
	{"policy/PodDisruptionBudget", (*converter).readDisruptionBudget},
	{"networking.k8s.io/NetworkPolicy", (*converter).readNetworkPolicy},
}

// convert returns the stack of the objects. The caller discards it if an error was reported.
func convert(l *loader, objects []*object, blobs map[string]manifest.BlobRef) (*manifest.Stack, *podpolicy.Stack) {
	c := &converter{
		binaryKeys: map[reference][]string{},
		loader:     l, blobs: blobs, data: map[reference]*dataObject{}, claims: map[reference]claim{},
		services: map[reference]*service{}, aliases: map[string]string{}, bound: map[*object]bool{},
		network: l.in.SharedNetwork(),
	}
	c.stack = l.in.NewStack(c, nil)
	c.out = c.stack.Out
	c.selectObjects(objects)
	name := c.out.Name // the cache keeps the function below
	deployed := l.in.FindDeployed(func(d manifest.DeployedStack) bool { return d.Name == name })
	c.deployed, c.open = deployed.Workloads, deployed.Open
	c.external = deployed.ExternalVolumes
	c.nameWorkloads()
	c.bindClaims(&deployed)
	isConverted := map[*object]bool{}
	for _, step := range steps {
		for _, o := range c.objects {
			if o.isOneOf(step.kinds) && !c.report.Stopped() {
				checkVersion(o)
				step.convert(c, o)
				isConverted[o] = true
			}
		}
	}
	c.refuseRoles()
	c.readNeighbors(objects)
	c.orderWaves()
	c.orderHooks()
	for _, w := range c.workloads {
		c.applyPodAffinity(w)
	}
	for _, o := range c.objects {
		switch {
		case isConverted[o]:
			reportUnread(o)
		case o.kind == "PersistentVolume":
			c.reportVolume(o)
		default:
			reportKind(o)
		}
	}
	if manifest.HasErrors(c.report.Problems) {
		return nil, nil
	}
	c.finish()
	return c.out, c.describePods()
}

var knownVersion = regexp.MustCompile(`^([^/]+/)?v1((alpha|beta)\d)?$|^autoscaling/v2(beta[12])?$`)

// checkVersion refuses an API version whose fields may mean something else. Earlier betas are accepted.
func checkVersion(o *object) {
	if version := o.top().get("apiVersion"); !knownVersion.MatchString(version.str()) {
		version.refuse("is %.80q, which is not a known version of %s; use %s", version.str(), o.kind, path.Join(o.group, "v1"))
	}
}

// selectObjects drops the objects that are skipped or only for tests, and gives the others a namespace.
func (c *converter) selectObjects(all []*object) {
	for _, o := range all {
		if c.isSelected(o) {
			c.objects = append(c.objects, o)
		} else if !c.isSkipped(o) && !strings.HasPrefix(hookPhases(o)[0], "test") {
			o.top().notice("is not run: only the hooks of installs and upgrades are")
		}
	}
	namespace := c.impliedNamespace(all)
	seen := map[reference]*object{}
	c.objects = slices.DeleteFunc(c.objects, func(o *object) bool {
		o.namespace = cmp.Or(o.namespace, namespace)
		key := o.ref(o.group+"/"+o.kind, o.name)
		first := seen[key]
		if first == nil {
			seen[key] = o
		} else if manifest.Hash(first.plain()) != manifest.Hash(o.plain()) {
			pos := first.top().pos()
			o.top().refuse("is also defined at %s:%d; remove one, or list the files to read under files: in gitops.yaml",
				pos.File, pos.Line)
		}
		return first != nil
	})
}

func (l *loader) isSelected(o *object) bool {
	phases := hookPhases(o)
	return !l.isSkipped(o) && (phases == nil || runsWithRelease(phases))
}

// impliedNamespace returns the namespace of those objects that name none.
func (l *loader) impliedNamespace(all []*object) string {
	namespaces := map[string]bool{}
	for _, o := range all {
		if o.namespace != "" && l.isSelected(o) {
			namespaces[o.namespace] = true
		}
	}
	namespace := l.name
	if len(namespaces) == 1 {
		namespace = slices.Collect(maps.Keys(namespaces))[0]
	}
	return strings.ReplaceAll(cmp.Or(l.entry.Namespace, namespace), "_", "-")
}

// plain returns the object's content without marking it as read.
func (o *object) plain() any { return node{obj: o, value: o.root}.toValue() }

// refuseRoles refuses pods whose service account has permissions, since they evidently call the Kubernetes API.
func (c *converter) refuseRoles() {
	for _, o := range c.objects {
		if o.kind != "RoleBinding" && o.kind != "ClusterRoleBinding" {
			continue
		}
		for _, subject := range o.top().get("subjects").items() {
			for _, w := range c.workloads {
				isAccount := subject.get("kind").str() == "ServiceAccount" && subject.get("name").str() == w.account
				if isAccount && !c.grantsNothing(o) {
					subject.add(manifest.Error, RuleAPI, "grants permissions to %s, which therefore %s; if it works "+
						"without, list %s/%s under skip: in gitops.yaml", w.obj, usesAPI, o.kind, o.name)
				}
			}
		}
	}
}

// grantsNothing reports whether a binding's role is in the stack, and allows only the use of pod security policies.
func (c *converter) grantsNothing(binding *object) bool {
	kind, name := binding.top().get("roleRef.kind").str(), binding.top().get("roleRef.name").str()
	return slices.ContainsFunc(c.objects, func(o *object) bool {
		isCall := func(rule node) bool { return !slices.Equal(rule.get("verbs").strings(), []string{"use"}) }
		return o.kind == kind && o.name == name && !o.top().get("aggregationRule").exists() &&
			!slices.ContainsFunc(o.top().get("rules").items(), isCall)
	})
}

// finish applies x-gitops and completes the stack.
func (c *converter) finish() {
	hasOnlyPolicies := len(c.policies) > 0 && len(c.out.Claims) == 0
	if len(c.workloads) == 0 && !hasOnlyPolicies {
		advice := "check its path and values"
		if len(c.out.Claims) > 0 {
			advice = "to stop its last workload and keep the claims, leave the workload in Git with `replicas: 0`"
		}
		c.report.Errorf(RuleKind, c.entryPos(), "the stack has no Deployment, StatefulSet, DaemonSet, Job, CronJob or Pod; %s", advice)
	}
	for _, name := range slices.Sorted(maps.Keys(c.entry.Services)) {
		w := c.workloadNamed(name)
		if w == nil {
			c.report.Errorf("settings-value", c.entryPos(), "services: the stack has no workload %q; use one of: %s",
				name, strings.Join(c.workloadNames(), ", "))
			continue
		}
		if _, ok := c.entry.Services[name]["route"]; ok {
			delete(w.keys, "routes")
		}
		maps.Copy(w.keys, c.entry.Services[name])
	}
	slices.SortFunc(c.workloads, func(a, b *workload) int { return strings.Compare(a.Name, b.Name) })
	for _, w := range c.workloads {
		if len(c.aliases) > 0 && w.DNS.Domain != "" {
			w.DNS.Aliases = c.aliases
		}
		if len(w.AddressedNetworks()) > 0 {
			c.out.Networks = []manifest.Network{{Name: c.network, Key: "pods"}}
		}
		c.replacePorts(w)
		render.ApplyKeys(c.stack, &w.Service, w.keys)
		w.guardPorts()
		w.wantedOrder = [2]bool{w.Update.StartFirst, w.Rollback.StartFirst}
		c.limitOverlap(&w.Service)
		c.out.Services = append(c.out.Services, w.Service)
	}
	c.stack.Finish(nil, nil)
	c.stack.CheckScrapeLabels()
	c.markHooks()
	c.markSyncHooks()
	for _, w := range c.workloads { // after the hooks are marked, so that an upgrade of gitopsd does not rerun them
		s := c.out.Service(w.Name)
		s.Kind = w.obj.kind
		c.applyJobRules(w, s)
		c.shareClaims(w, s)
		c.resolveInternalRoutes(w, s.Routes)
	}
	c.addDefaultRoutes()
	slices.Sort(c.out.ClusterIPs)
	c.in.Seal(c.out, c.blobs)
	c.storeMemory()
	slices.SortFunc(c.out.Secrets, func(a, b manifest.Secret) int { return strings.Compare(a.Name, b.Name) })
	c.stack.CheckRouteSecrets()
}

func (c *converter) workloadNamed(name string) *workload {
	if i := slices.IndexFunc(c.workloads, func(w *workload) bool { return w.Name == name }); i >= 0 {
		return c.workloads[i]
	}
	return nil
}

func (c *converter) workloadNames() (out []string) {
	for _, w := range c.workloads {
		out = append(out, w.Name)
	}
	return out
}

// selected returns the workloads of a namespace whose pods match.
func (c *converter) selected(namespace string, s selector) (out []*workload) {
	for _, w := range c.workloads {
		if w.obj.namespace == namespace && s.matches(w.labels) {
			out = append(out, w)
		}
	}
	return out
}

// Locate implements [extension.Document]. A key of x-gitops leads to the field that it was made from.
func (c *converter) Locate(path ...string) (manifest.Pos, bool) {
	if len(path) < 2 || c.workloadNamed(path[1]) == nil {
		return c.entryPos(), false
	}
	w := c.workloadNamed(path[1])
	if len(path) < 4 || path[2] != extension.Key {
		return w.obj.top().pos(), len(path) == 2
	}
	pos := w.obj.top().pos()
	for end := 4; end <= len(path); end++ {
		if from, ok := w.sources[strings.Join(path[3:end], ".")]; ok {
			pos = from.pos()
		}
	}
	if _, isSet := c.entry.Services[w.Name][path[3]]; isSet {
		pos = c.entryPos()
	}
	return pos, extension.HasPath(w.keys, path[3:])
}

// LookupService implements [extension.Document].
func (c *converter) LookupService(name string) (extension.ServiceInfo, bool) {
	w := c.workloadNamed(name)
	if w == nil {
		return extension.ServiceInfo{}, false
	}
	info := extension.ServiceInfo{HasRestartPolicy: true}
	for _, p := range w.ports {
		info.Expose = append(info.Expose, strconv.Itoa(int(p.Target))+"/"+p.Protocol)
	}
	return info, true
}

// LookupSecret implements [extension.Document]. A secret is written as [NAMESPACE/]SECRET.KEY.
func (c *converter) LookupSecret(key string) (string, bool) {
	byName := func(a, b reference) int {
		return cmp.Or(cmp.Compare(a.namespace, b.namespace), cmp.Compare(a.name, b.name))
	}
	for _, ref := range slices.SortedFunc(maps.Keys(c.data), byName) {
		name, isOwn := strings.CutPrefix(strings.TrimPrefix(key, ref.namespace+"/"), ref.name+".")
		if _, has := c.data[ref].values[name]; has && isOwn && ref.kind == "Secret" {
			return c.declareSecret(c.data[ref], name), true
		}
	}
	return "", false
}
