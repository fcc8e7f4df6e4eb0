package logship

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	noticeAfter   = 30 * time.Second
	reportTimeout = 2 * time.Second
	maxReported   = 100 // services per node
)

// failureRecords has one record for each node with failures: the causes by service key.
const (
	failureRecords = state.Records[map[string]string]("log-shipping")
	failureName    = "failures"
)

func init() { state.Declare(failureRecords) }

// series holds the labels of the metrics.
type series struct{ stack, service, driver string }

type totals struct{ lines, losses atomic.Int64 }

func (s source) series() series { return series{s.Stack, s.Service, s.Sink.Driver} }

func (s *shipper) emitMetrics(emit api.Emit) {
	s.mu.Lock()
	defer s.mu.Unlock()
	failing := map[series]float64{}
	for _, st := range s.streams {
		if st.problem(0) != "" {
			failing[st.series()]++
		}
	}
	for key, t := range s.totals {
		emit(api.MetricLogLines, float64(t.lines.Load()), key.stack, key.service, key.driver)
		emit(api.MetricLogLosses, float64(t.losses.Load()), key.stack, key.service, key.driver)
		emit(api.MetricLogFailing, failing[key], key.stack, key.service, key.driver)
	}
}

// reportFailures updates this node's record, and reports whether it is current.
func (s *shipper) reportFailures(ctx context.Context) bool {
	causes := map[string]string{}
	for _, dir := range state.Keys(s.streams) {
		st := s.streams[dir]
		if cause := st.problem(noticeAfter); cause != "" && len(causes) < maxReported {
			causes[state.ServiceKey(st.Stack, st.Service)] = strings.ToValidUTF8(fmt.Sprintf("%.300s", cause), "")
		}
	}
	records := failureRecords.OnNode(s.ID)
	stored, _ := records.Get(s.View(), failureName)
	if maps.Equal(stored.Value, causes) {
		return true
	}
	change := records.Put(failureName, stored.Version, causes)
	if len(causes) == 0 {
		change = records.Delete(failureName, stored.Version)
	}
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	_, err := s.Propose(ctx, state.Command{Actor: "node/" + s.ID, Items: []state.Item{{change}}})
	return err == nil
}

func notices(v *state.View) (out []api.Notice) {
	for id, node := range v.Nodes.All() {
		stored, _ := failureRecords.OnNode(id).Get(v, failureName)
		for _, service := range state.Keys(stored.Value) {
			if node.Value.Gone != nil || v.Services.Ref(service) == nil {
				continue
			}
			stack, name, _ := strings.Cut(service, "/")
			message := fmt.Sprintf("the logs of %s on %s are not delivered: %.300s", service, node.Value.Name, stored.Value[service])
			out = append(out, api.Notice{Stack: stack, Service: name, Reason: state.Reason{ID: catalog.LogsUndelivered, Message: message}})
		}
	}
	return out
}
