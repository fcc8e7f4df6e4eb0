package decide_test

import (
	"cmp"
	"strings"

	"github.com/cockroachdb/datadriven"

	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// runDataCommand runs the commands of TestReconcile that concern data and images:
//
//	omit-volumes        reports lack the volumes of images from now on, as those of 0.1.0 did
//	tag IMAGE DIGEST    move a tag in the registry
//	digests             show the digest of each task
//	refresh STACK       resolve the stack's tags again
//	gates               show the tasks that their nodes would not start
//	impact NODE         show what draining the node would do
//	updated STACK       show how many tasks of each service have the target spec
func (w *world) runDataCommand(d *datadriven.TestData, arg func(int) string) {
	v := w.view()
	switch d.Cmd {
	case "omit-volumes":
		w.omitsVolumes = true
	case "tag":
		if w.tags == nil {
			w.tags = map[string]string{}
		}
		w.tags[arg(0)] = arg(1)
	case "digests":
		for id, r := range v.Reports.All() {
			w.say("%s %v", id, r.Value.Images)
		}
	case "refresh":
		refs := images.Refs(v, arg(0), "")
		for i := range refs {
			refs[i].Digest = w.resolve(refs[i].Image)
		}
		r, err := operate.Refresh(v, images.Request{Stack: arg(0), Images: refs}, w.now)
		var items []state.Item
		if err != nil {
			r.Message = err.Error()
		} else if len(r.Changes) > 0 {
			items = []state.Item{r.Changes}
		}
		w.say("%s", r.Message)
		w.apply(state.Command{At: w.now, Items: items})
	case "gates":
		var tasks []volumes.LocalTask
		for id, t := range v.Tasks.All() {
			r, _ := v.Reports.Get(id)
			spec := &v.Specs.Ref(t.Value.Spec).Value.Service
			tasks = append(tasks, volumes.LocalTask{
				Task:    &t.Value,
				Spec:    spec,
				Volumes: scenario.ImageVolumes(spec),
				Active:  r.Value.Running(),
			})
		}
		gates := volumes.DataGates(v, tasks)
		for _, id := range state.Keys(gates) {
			w.say("%s: %s", id, gates[id])
		}
	case "impact":
		w.say("%s", strings.Join(decide.DrainImpact(v, arg(0), w.time()), "\n"))
	case "updated":
		st, _ := status.OfStack(v, arg(0))
		for _, s := range st.Services {
			w.say("%s %d/%d", s.Name, s.Updated, s.Desired)
		}
	default:
		w.runVolumeCommand(d, arg)
	}
}

func (w *world) resolve(image string) string { return "sha256:" + cmp.Or(w.tags[image], image) }

// describeImage adds what a node learns from a task's image to its report.
func (w *world) describeImage(r *state.Report, t state.Task) {
	v := w.view()
	spec := &v.Specs.Ref(t.Spec).Value.Service
	last, _ := v.Reports.Get(t.ID)
	r.Images[t.Service] = cmp.Or(last.Value.Images[t.Service], t.Images[t.Service], w.builtDigest(t), w.resolve(spec.Main().Image))
	if !w.omitsVolumes {
		r.Volumes = scenario.ImageVolumes(spec)
	}
}
