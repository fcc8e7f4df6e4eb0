package monitor

import (
	"cmp"
	"encoding/json"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// targetGroup is an element of the response of Prometheus's HTTP service discovery.
type targetGroup struct {
	Targets []string          `json:"targets"`
	Labels  map[string]string `json:"labels"`
}

// discovery answers one request.
type discovery struct {
	view  *state.View
	self  string // node ID
	host  string // at which the client reached this node
	query url.Values
}

// Discovery returns the handler of /sd/nodes and /sd/services on the node with the given ID.
func Discovery(view func() *state.View, self string) http.Handler {
	mux := http.NewServeMux()
	for path, list := range map[string]func(discovery) []targetGroup{
		"/sd/nodes": discovery.nodes, "/sd/services": discovery.services,
	} {
		mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
			d := discovery{view(), self, (&url.URL{Host: r.Host}).Hostname(), r.URL.Query()}
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(list(d)) // fails only if the client is gone
		})
	}
	return mux
}

// nodes includes lost nodes, so that Prometheus reports them as down.
func (d discovery) nodes() []targetGroup {
	out := []targetGroup{}
	for id, node := range d.view.Nodes.All() {
		stored, _ := listenerRecords.OnNode(id).Get(d.view, listenerName)
		listener, err := netip.ParseAddrPort(stored.Value)
		if err != nil || (listener.Addr().IsLoopback() && id != d.self) {
			continue
		}
		host := listener.Addr().String()
		if listener.Addr().IsUnspecified() {
			host = cmp.Or(node.Value.Addr, d.host)
		}
		out = append(out, targetGroup{[]string{joinHostPort(host, listener.Port())}, map[string]string{
			"instance":                 node.Value.Name,
			"__meta_gitopsd_node_id":   id,
			"__meta_gitopsd_node_role": string(cmp.Or(node.Value.Role, state.RoleServer)),
		}})
	}
	return out
}

func joinHostPort(host string, port uint16) string {
	return net.JoinHostPort(host, strconv.Itoa(int(port)))
}

// selects reports whether a query parameter is absent or has the value.
func (d discovery) selects(parameter, value string) bool {
	return !d.query.Has(parameter) || slices.Contains(d.query[parameter], value)
}

func (d discovery) services() []targetGroup {
	out := []targetGroup{}
	for id, e := range d.view.Tasks.All() {
		task, spec := &e.Value, d.view.Specs.Ref(e.Value.Spec)
		report, _ := d.view.Reports.Get(id)
		node, _ := d.view.Nodes.Get(task.Node)
		isUp := task.Desired == state.DesiredRun && report.Value.Running() && node.Value.Gone == nil
		if isSelected := d.selects("stack", task.Stack) && d.selects("node", node.Value.Name); !isSelected {
			continue
		}
		if isUp && spec != nil {
			out = append(out, d.targetsOf(task, &spec.Value.Service, &node.Value)...)
		}
	}
	return out
}

func (d discovery) targetsOf(task *state.Task, spec *manifest.Service, node *state.Node) (out []targetGroup) {
	host := ""
	for _, at := range spec.Networks {
		if host == "" && d.selects("network", at.Network) {
			host = task.Addrs[at.Network]
		}
	}
	if spec.NetworkMode == "host" {
		host = cmp.Or(node.Addr, d.host)
	}
	for i := range spec.Containers {
		scrape, _ := spec.ScrapeTarget(i) // rendering has reported invalid labels
		if scrape.Port == 0 || host == "" {
			continue
		}
		labels := map[string]string{
			"stack": task.Stack, "service": task.Service, "task": task.ID,
			"container": spec.Containers[i].Name, "node": node.Name,
			"__metrics_path__": scrape.Path, "__scheme__": scrape.Scheme,
		}
		maps.Copy(labels, podTargetLabels(d.view, task, host, scrape))
		maps.DeleteFunc(labels, func(_, value string) bool { return value == "" })
		out = append(out, targetGroup{[]string{joinHostPort(host, scrape.Port)}, labels})
	}
	return out
}
