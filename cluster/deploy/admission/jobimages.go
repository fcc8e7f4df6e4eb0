package admission

import (
	"context"
	"errors"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file warns about scheduled jobs whose images are missing, which would otherwise show only when they are due. It
// pulls and pins nothing.

// The pause between lookups of an image that was not found doubles from lateImageInterval up to maxJobImagePause.
const maxJobImagePause = 10 * time.Minute

// missingJobImage is the first missing image of a scheduled job.
type missingJobImage struct {
	Stack    string `json:"stack"`
	Service  string `json:"service"`
	Image    string `json:"image"`
	Message  string `json:"message"`
	IsDenied bool   `json:"denied,omitempty"` // the registry did not say whether it exists
}

// missingJobImages are stored by service key.
const missingJobImages state.Records[missingJobImage] = "missing-job-image"

func init() { state.Declare(missingJobImages) }

// jobImage is an image that a scheduled job has not pulled yet.
type jobImage struct {
	plannedImage
	service string
	login   string // identifies the registry login, so that a new one causes a new lookup
}

// jobLookup is the latest lookup of a jobImage.
type jobLookup struct {
	warning  *state.Reason // nil if the image exists
	isDenied bool
	pause    time.Duration
	next     time.Time
}

// RunJobImageChecks is the controller that keeps the warnings current. It has a timer only while an image is in doubt.
func (rv *Reviewer) RunJobImageChecks(ctx context.Context, leader control.Leader) error {
	lookups := map[jobImage]jobLookup{}
	work := periodic.OnChange("job-images", rv)
	work.WakesOn = func(v *state.View, seen uint64) bool {
		return control.TablesChanged(v, seen, "services", "secrets")
	}
	return work.Run(ctx, func(ctx context.Context, v *state.View) (time.Duration, error) {
		if rv.cfg.Images == nil {
			return 0, nil
		}
		images := unpulledJobImages(v)
		lookups = rv.lookUpJobImages(ctx, images, lookups)
		err := control.ProposeAll(ctx, leader, "leader", jobImageChanges(v, images, lookups))
		if err != nil && !errors.Is(err, control.ErrConflict) {
			return 0, err
		}
		for _, l := range lookups {
			if l.warning != nil {
				return lateImageInterval, nil
			}
		}
		return 0, nil
	})
}

func unpulledJobImages(v *state.View) (images []jobImage) {
	for key, e := range v.Services.All() {
		spec := v.Specs.Ref(e.Value.Target)
		if spec == nil || spec.Value.Service.Schedule == nil {
			continue
		}
		stack, _, _ := strings.Cut(key, "/")
		for _, image := range newImages(v, stack, &spec.Value.Service) {
			login, _, _ := sealedvalues.FindLogin(v, sealedvalues.RegistryOf(image.ref), team.ScopeOfStack(v, stack))
			images = append(images, jobImage{image, spec.Value.Service.Name, login.SetAt.String()})
		}
	}
	return images
}

// lookUpJobImages returns a lookup for each image, and repeats the earlier ones that are due.
func (rv *Reviewer) lookUpJobImages(
	ctx context.Context, images []jobImage, earlier map[jobImage]jobLookup,
) map[jobImage]jobLookup {
	current := map[jobImage]jobLookup{}
	for _, image := range images {
		current[image] = earlier[image]
	}
	due := maps.Clone(current)
	maps.DeleteFunc(due, func(_ jobImage, l jobLookup) bool {
		exists := l.warning == nil && !l.next.IsZero()
		return exists || time.Now().Before(l.next)
	})
	var mu sync.Mutex
	forEachLookup(ctx, due, func(ctx context.Context, image jobImage, l jobLookup) {
		l.warning, l.isDenied = rv.lookUpImage(runtime.PullAs(ctx, team.ScopeOfStack(rv.View(), image.stack)), image.plannedImage)
		l.pause = min(max(2*l.pause, lateImageInterval), maxJobImagePause)
		l.next = time.Now().Add(l.pause)
		mu.Lock()
		defer mu.Unlock()
		current[image] = l
	})
	return current
}

// jobImageChanges makes the records match the lookups. An unreachable registry neither starts nor ends a warning.
func jobImageChanges(v *state.View, images []jobImage, lookups map[jobImage]jobLookup) (items []state.Item) {
	isMissing := map[string]bool{}
	for _, image := range images {
		key := state.ServiceKey(image.stack, image.service)
		stored, _ := missingJobImages.Get(v, key)
		switch why := lookups[image].warning; {
		case why == nil || isMissing[key]:
		case why.ID == api.ReasonImageUnchecked:
			isMissing[key] = stored.Value.Image == image.ref
		default:
			isMissing[key] = true
			record := missingJobImage{image.stack, image.service, image.ref, why.Message, lookups[image].isDenied}
			if record != stored.Value {
				items = append(items, state.Item{missingJobImages.Set(key, record)})
			}
		}
	}
	for key, e := range missingJobImages.All(v) {
		if !isMissing[key] {
			items = append(items, state.Item{missingJobImages.Delete(key, e.Version)})
		}
	}
	return items
}

func jobImageNotices(v *state.View) (notices []api.Notice) {
	for key, e := range missingJobImages.All(v) {
		notice := api.Notice{
			Stack: e.Value.Stack, Service: e.Value.Service,
			Reason: state.Reason{ID: catalog.JobImageMissing, Message: "the next run of " + key + " would fail: " + e.Value.Message},
			Action: "check the name and tag, push the image, or run `gitopsctl registry login`",
		}
		if mayNodeHaveLogin(v, e.Value) {
			notice.Severity = api.SeverityInfo
			notice.Reason.Message = "unless its node has its own login, " + notice.Reason.Message
		}
		notices = append(notices, notice)
	}
	return notices
}

// mayNodeHaveLogin reports whether the registry has only denied the leader, which cannot try the logins of other nodes.
func mayNodeHaveLogin(v *state.View, image missingJobImage) bool {
	_, _, hasLogin := sealedvalues.FindLogin(v, sealedvalues.RegistryOf(image.Image), team.ScopeOfStack(v, image.Stack))
	return image.IsDenied && !hasLogin && v.Nodes.Len() > 1
}
