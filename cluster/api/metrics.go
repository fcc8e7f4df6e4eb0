package api

import (
	"cmp"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// metrics exports the cluster state to Prometheus. It reads the View at each scrape, so it always agrees with the
// status.
type metrics struct {
	http.Handler
	backend  Backend
	node     string
	requests *prometheus.CounterVec
}

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("gitopsd_"+name, help, labels, nil)
}

var (
	descIndex  = desc("log_index", "Index of the last log entry that this node applied.")
	descTerm   = desc("log_term", "Term of the last log entry that this node applied.")
	descStacks = desc("stacks", "Stacks by sync status and health.", "sync", "health")
	descStack  = desc("stack_status", "Status of a stack, as in `gitopsctl status`. Always 1.",
		"stack", "source", "sync", "health", "outcome", "reason")
	descReady      = desc("stack_ready", "1 if the stack is Synced and Healthy, else 0.", "stack")
	descOutcomes   = desc("stack_outcomes", "Outcomes in the retained history of a stack, by kind.", "stack", "outcome")
	descTasks      = desc("tasks", "Tasks by reported phase and health.", "stack", "service", "phase", "health")
	descDesired    = desc("service_tasks_desired", "Desired tasks of a service.", "stack", "service")
	descTasksReady = desc("service_tasks_ready", "Ready tasks of a service.", "stack", "service")
	descFailures   = desc("service_task_failures",
		"Failed exits and health checks of the current tasks since their creation.",
		"stack", "service")
	descDrifted = desc("service_tasks_drifted", "Tasks with uncorrected drift.", "stack", "service")
	descSource  = desc("source_status", "State of a source. Always 1.", "source", "state", "reason")
	descObjects = desc("objects", "Objects in the cluster state, by kind.", "kind")

	descConcern = desc("concern", "Concerns, as in `gitopsctl status`, counted by subject and reason ID.",
		"kind", "subject", "stack", "reason", "severity")
	descMissing = desc("stack_missing", "1 if the stack or one of its services is Missing, else 0.", "stack")
	descQuorum  = desc("cluster_has_quorum",
		"1 if this node is in contact with a leader. At 0, its other metrics are stale.")
	descLeader = desc("is_leader", "1 if this node is the Raft leader, else 0.")
	descAge    = desc("leader_last_contact_seconds",
		"Seconds since this node last heard from a leader; 0 on the leader.")
	descVoters    = desc("cluster_voters", "Servers that vote in Raft.")
	descReachable = desc("cluster_voters_reachable", "Voters that are not known to be unreachable.")
	descCondition = desc("cluster_condition", "Current cluster-wide outages, counted by reason ID.", "reason")
	descNode      = desc("node_status", "State of a node, as in `gitopsctl node ls`. Always 1.", "node", "id", "role",
		"state", "availability")
	descOverlay = desc("overlay_unreachable_peers", "Live nodes that a node cannot reach over the overlay.", "node",
		"id")
)

func newMetrics(c Config) *metrics {
	m := &metrics{backend: c.Backend, node: c.Node, requests: prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "gitopsd_api_requests_total", Help: "Requests to the API, by route and HTTP status.",
	}, []string{"route", "code"})}
	build := prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "gitopsd_build_info", Help: "Version of the daemon. Always 1.",
	}, []string{"version", "node"})
	build.WithLabelValues(c.Version, c.Node).Set(1)
	reg := prometheus.NewRegistry()
	reg.MustRegister(m, m.requests, build, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	if c.Rendered != nil {
		reg.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "gitopsd_stacks_rendered_total",
			Help: "Stacks rendered since the daemon started. Unchanged stacks are skipped.",
		}, func() float64 { return float64(c.Rendered()) }))
	}
	if reporter, ok := c.Backend.(MetricReporter); ok {
		reg.MustRegister(reporterCollector{reporter})
	}
	m.Handler = promhttp.HandlerFor(reg, promhttp.HandlerOpts{})
	return m
}

// Describe implements prometheus.Collector.
func (m *metrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descIndex, descTerm, descStacks, descStack, descReady, descOutcomes, descTasks, descDesired,
		descTasksReady, descFailures, descDrifted, descSource, descObjects, descMissing, descQuorum, descLeader, descAge,
		descVoters, descReachable, descCondition, descNode, descOverlay, descConcern} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (m *metrics) Collect(ch chan<- prometheus.Metric) {
	v := m.backend.View()
	gauge := func(d *prometheus.Desc, n int, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(n), labels...)
	}
	ch <- prometheus.MustNewConstMetric(descIndex, prometheus.GaugeValue, float64(v.Index))
	ch <- prometheus.MustNewConstMetric(descTerm, prometheus.GaugeValue, float64(v.Term))
	m.collectCluster(v, gauge)
	stacks := map[[2]string]int{}
	evidence := GatherEvidence(v, m.backend)
	concerns, _ := Assess(v, evidence)
	m.collectConcerns(concerns, v, gauge)
	for _, st := range evidence.Stacks {
		stacks[[2]string{string(st.Sync), string(st.Health)}]++
		collectStack(v, st, gauge)
	}
	for k, n := range stacks {
		gauge(descStacks, n, k[0], k[1])
	}
	for _, s := range evidence.Sources {
		reason := ""
		if s.Trouble != nil {
			reason = s.Trouble.ID
		} else if len(s.Waiting) > 0 {
			reason = s.Waiting[0].ID
		}
		gauge(descSource, 1, s.Name, s.State, reason)
	}
	for kind, n := range map[string]int{"stacks": v.Stacks.Len(), "services": v.Services.Len(), "tasks": v.Tasks.Len(), "sources": v.Sources.Len(),
		"volumes": v.Volumes.Len(), "secrets": v.Secrets.Len(), "nodes": v.Nodes.Len(), "networks": v.Networks.Len(), "events": v.Events.Len()} {
		gauge(descObjects, n, kind)
	}
}

func (m *metrics) collectConcerns(concerns []Concern, v *state.View, gauge func(*prometheus.Desc, int, ...string)) {
	isStale, self := quorumOf(v, m.backend).lost, nodeName(v, m.node)
	counts := map[[5]string]int{}
	for _, c := range concerns {
		// A node without a leader must not keep alerts firing that the rest of the cluster has resolved.
		isFirstHand := c.Reason == ReasonNoLeader || c.Reason == catalog.NodeEvicted || c.Kind == ConcernNode && c.Node == self
		if !c.Inherited && (isFirstHand || !isStale) {
			counts[[5]string{string(c.Kind), c.Subject, c.Stack, c.Reason, string(c.Severity)}]++
		}
	}
	for labels, n := range counts {
		gauge(descConcern, n, labels[:]...)
	}
}

func oneIf(condition bool) int {
	if condition {
		return 1
	}
	return 0
}

func (m *metrics) collectCluster(v *state.View, gauge func(*prometheus.Desc, int, ...string)) {
	q := quorumOf(v, m.backend)
	gauge(descQuorum, oneIf(!q.lost))
	gauge(descLeader, oneIf(q.leader == m.node))
	gauge(descAge, int(q.age.Seconds()))
	gauge(descVoters, q.voters)
	gauge(descReachable, q.voters-len(q.unreachable))
	conditions := map[string]int{}
	for _, c := range clusterConditions(v, m.backend, q, Caller{}) {
		conditions[c.ID]++
	}
	for id, n := range conditions {
		gauge(descCondition, n, id)
	}
	for _, n := range nodesWithVotes(v, m.backend) {
		gauge(descNode, 1, n.Name, n.ID, string(cmp.Or(n.Role, state.RoleServer)), n.Presence(), n.State())
		gauge(descOverlay, len(n.OverlayFaults), n.Name, n.ID)
	}
}

func collectStack(v *state.View, st status.StackStatus, gauge func(*prometheus.Desc, int, ...string)) {
	reason, ready := "", 0
	if len(st.Reasons) > 0 {
		reason = st.Reasons[0].ID
	}
	if st.Ready {
		ready = 1
	}
	gauge(descStack, 1, st.Name, st.Source, string(st.Sync), string(st.Health), string(st.Outcome.Kind), reason)
	gauge(descReady, ready, st.Name)
	gauge(descMissing, oneIf(len(missingIn(st)) > 0), st.Name)
	outcomes := map[state.OutcomeKind]int{}
	s, _ := v.Stacks.Get(st.Name)
	for _, o := range outcomesOf(s.Value) {
		outcomes[o.Kind]++
	}
	for kind, n := range outcomes {
		if kind != "" {
			gauge(descOutcomes, n, st.Name, string(kind))
		}
	}
	for _, svc := range st.Services {
		gauge(descDesired, svc.Desired, st.Name, svc.Name)
		gauge(descTasksReady, svc.Ready, st.Name, svc.Name)
		tasks := map[[2]string]int{}
		failures, drifted := 0, 0
		for _, t := range svc.Tasks {
			phase := string(t.Report.Phase)
			if phase == "" {
				phase = "pending"
			}
			tasks[[2]string{phase, string(t.Report.Health)}]++
			failures += t.Report.Failures
			drifted += min(1, len(t.Report.Drift))
		}
		for k, n := range tasks {
			gauge(descTasks, n, st.Name, svc.Name, k[0], k[1])
		}
		gauge(descFailures, failures, st.Name, svc.Name)
		gauge(descDrifted, drifted, st.Name, svc.Name)
	}
}
