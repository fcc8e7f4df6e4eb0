package reconcile_test

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func is[T any](T) {}

func isComparable[T comparable]() {}

func isString[T ~string]() {}

// These released types are aliases of internal ones, which apidiff cannot follow (see .ci/compat-moved).
// This function compiles only while they keep their released fields and methods.
func _() {
	isString[reconcile.Action]()
	isString[reconcile.Cause]()
	isString[reconcile.Presence]()
	isString[reconcile.BuildPhase]()
	isString[reconcile.VolumeAction]()
	isString[reconcile.Relation]()
	isString[reconcile.DataEffect]()
	isString[reconcile.Sync]()
	isString[reconcile.Health]()

	is[time.Time](new(reconcile.Now).Log)
	is[time.Time](new(reconcile.Now).Wall)
	is[time.Time](new(reconcile.Now).Led)
	is[manifest.Calendar](new(reconcile.Now).Calendar)
	isComparable[reconcile.Now]()

	is[reconcile.Action](new(reconcile.Step).Action)
	is[reconcile.Cause](new(reconcile.Step).Cause)
	is[string](new(reconcile.Step).Source)
	is[string](new(reconcile.Step).Stack)
	is[string](new(reconcile.Step).Service)
	is[string](new(reconcile.Step).Task)
	is[string](new(reconcile.Step).Node)
	is[string](new(reconcile.Step).NodeName)
	is[string](new(reconcile.Step).Volume)
	is[manifest.Revision](new(reconcile.Step).Revision)
	is[state.Reason](new(reconcile.Step).Reason)
	is[[]manifest.Change](new(reconcile.Step).Fields)
	is[[]reconcile.Placement](new(reconcile.Step).Places)
	is[[]state.Reason](new(reconcile.Step).Warnings)
	is[func() bool](new(reconcile.Step).Changes)
	is[func() bool](new(reconcile.Step).NeedsApproval)

	is[int](new(reconcile.Placement).Slot)
	is[string](new(reconcile.Placement).Node)
	is[string](new(reconcile.Placement).Name)
	is[string](new(reconcile.Placement).From)
	isComparable[reconcile.Placement]()

	is[[]reconcile.Step](new(reconcile.Plan).Steps)
	is[[]state.Item](new(reconcile.Plan).Items)
	is[map[string]time.Time](new(reconcile.Plan).Wakes)
	is[func() bool](new(reconcile.Plan).Empty)
	is[func(term uint64, index uint64, now reconcile.Now) []state.Command](new(reconcile.Plan).Commands)
	is[func() []string](new(reconcile.Plan).Stacks)

	is[string](new(reconcile.Sighting).Node)
	is[uint64](new(reconcile.Sighting).Incarnation)
	is[reconcile.Presence](new(reconcile.Sighting).Presence)
	is[time.Duration](new(reconcile.Sighting).For)
	is[time.Duration](new(reconcile.Sighting).Unreached)
	isComparable[reconcile.Sighting]()

	is[func(v *state.View, now time.Time) bool](new(reconcile.LeaseWatch).Follow)
	is[func(v *state.View, asked map[string]time.Time, now time.Time) (item state.Item)](new(reconcile.LeaseWatch).Lapses)

	is[string](new(reconcile.ImageRef).Service)
	is[string](new(reconcile.ImageRef).Container)
	is[string](new(reconcile.ImageRef).Image)
	is[string](new(reconcile.ImageRef).Platform)
	is[string](new(reconcile.ImageRef).PullPolicy)
	is[string](new(reconcile.ImageRef).Digest)
	isComparable[reconcile.ImageRef]()

	is[string](new(reconcile.Build).Stack)
	is[string](new(reconcile.Build).Container)
	is[string](new(reconcile.Build).Spec)
	is[manifest.Revision](new(reconcile.Build).Revision)
	is[string](new(reconcile.Build).Platform)
	is[reconcile.BuildPhase](new(reconcile.Build).Phase)
	is[string](new(reconcile.Build).Node)
	is[int](new(reconcile.Build).Starts)
	is[[]string](new(reconcile.Build).Declined)
	is[string](new(reconcile.Build).Digest)
	is[string](new(reconcile.Build).Error)
	is[func() bool](new(reconcile.Build).IsActive)
	is[func(v *state.View) (*manifest.Service, *manifest.Container)](new(reconcile.Build).Input)
	is[func(v *state.View) []string](new(reconcile.Build).Builders)

	is[reconcile.VolumeAction](new(reconcile.Claim).Action)
	is[string](new(reconcile.Claim).ID)
	is[[]state.Volume](new(reconcile.Claim).Volumes)
	is[bool](new(reconcile.Claim).IsStuck)
	is[func() string](new(reconcile.Claim).String)

	is[string](new(reconcile.WrittenFiles).Stack)
	is[string](new(reconcile.WrittenFiles).Source)
	is[string](new(reconcile.WrittenFiles).Path)
	is[[]string](new(reconcile.WrittenFiles).Files)
	is[[]string](new(reconcile.WrittenFiles).Edited)
	is[string](new(reconcile.WrittenFiles).Unshared)
	is[string](new(reconcile.WrittenFiles).Replaced)

	is[[]state.HoldTarget](new(reconcile.StandbyCover).Targets)
	is[string](new(reconcile.StandbyCover).SwitchTo)
	is[bool](new(reconcile.StandbyCover).IsFailingOver)
	is[bool](new(reconcile.StandbyCover).UndoesRestore)

	is[string](new(reconcile.UndoneJob).Spec)
	is[uint64](new(reconcile.UndoneJob).Restart)
	is[state.Reason](new(reconcile.UndoneJob).Reason)
	isComparable[reconcile.UndoneJob]()
	is[func(v *state.View, key string) bool](new(reconcile.UndoneJob).IsLatestRun)

	is[string](new(reconcile.Split).Stack)
	is[state.Reason](new(reconcile.Split).Reason)
	isComparable[reconcile.Split]()

	is[*state.Task](new(reconcile.LocalTask).Task)
	is[*manifest.Service](new(reconcile.LocalTask).Spec)
	is[map[string][]string](new(reconcile.LocalTask).Volumes)
	is[bool](new(reconcile.LocalTask).Active)
	is[bool](new(reconcile.LocalTask).Ended)

	is[bool](new(reconcile.Review).Deny)
	is[[]manifest.Problem](new(reconcile.Review).Findings)
	is[string](new(reconcile.Review).Policy)
	is[time.Time](new(reconcile.Review).Until)

	is[string](new(reconcile.Intake).Source)
	is[*manifest.Bundle](new(reconcile.Intake).Bundle)
	is[map[string]reconcile.Review](new(reconcile.Intake).Reviews)
	is[reconcile.Relation](new(reconcile.Intake).Relation)
	is[time.Time](new(reconcile.Intake).Now)
	is[*state.Reason](new(reconcile.Intake).Unsigned)
	is[map[string][]string](new(reconcile.Intake).Platforms)
	is[int](new(reconcile.Intake).Format)
	is[map[string]bool](new(reconcile.Intake).Unchanged)
	is[bool](new(reconcile.Intake).CarriedOver)
	is[bool](new(reconcile.Intake).Compared)

	is[string](new(reconcile.DataNote).Stack)
	is[string](new(reconcile.DataNote).Name)
	is[manifest.MountKind](new(reconcile.DataNote).Kind)
	is[string](new(reconcile.DataNote).Node)
	is[string](new(reconcile.DataNote).Message)
	is[reconcile.DataEffect](new(reconcile.DataNote).Effect)
	isComparable[reconcile.DataNote]()
	is[func() bool](new(reconcile.DataNote).StartsEmpty)

	is[string](new(reconcile.StackStatus).Name)
	is[string](new(reconcile.StackStatus).Source)
	is[manifest.Revision](new(reconcile.StackStatus).Revision)
	is[reconcile.Sync](new(reconcile.StackStatus).Sync)
	is[reconcile.Health](new(reconcile.StackStatus).Health)
	is[bool](new(reconcile.StackStatus).Ready)
	is[state.Outcome](new(reconcile.StackStatus).Outcome)
	is[[]state.Reason](new(reconcile.StackStatus).Reasons)
	is[[]manifest.Problem](new(reconcile.StackStatus).Problems)
	is[[]reconcile.ServiceStatus](new(reconcile.StackStatus).Services)
	is[bool](new(reconcile.StackStatus).Suspended)
	is[bool](new(reconcile.StackStatus).Removing)
	is[bool](new(reconcile.StackStatus).Undecided)
	is[[]string](new(reconcile.StackStatus).DependsOn)
	is[state.Reason](new(reconcile.StackStatus).Down)
	is[time.Time](new(reconcile.StackStatus).DownSince)
	is[[]string](new(reconcile.StackStatus).StillNew)

	is[string](new(reconcile.ServiceStatus).Name)
	is[string](new(reconcile.ServiceStatus).Stack)
	is[manifest.Mode](new(reconcile.ServiceStatus).Mode)
	is[int](new(reconcile.ServiceStatus).Desired)
	is[int](new(reconcile.ServiceStatus).Ready)
	is[int](new(reconcile.ServiceStatus).Updated)
	is[int](new(reconcile.ServiceStatus).Completed)
	is[int](new(reconcile.ServiceStatus).Drifted)
	is[reconcile.Health](new(reconcile.ServiceStatus).Health)
	is[state.Step](new(reconcile.ServiceStatus).Step)
	is[string](new(reconcile.ServiceStatus).Image)
	is[[]manifest.Port](new(reconcile.ServiceStatus).Ports)
	is[manifest.Revision](new(reconcile.ServiceStatus).Revision)
	is[manifest.Revision](new(reconcile.ServiceStatus).Bad)
	is[state.Reason](new(reconcile.ServiceStatus).Reason)
	is[bool](new(reconcile.ServiceStatus).NotStarted)
	is[bool](new(reconcile.ServiceStatus).NeedsDecision)
	is[state.Reason](new(reconcile.ServiceStatus).Canary)
	is[[]reconcile.TaskStatus](new(reconcile.ServiceStatus).Tasks)
	is[*manifest.Schedule](new(reconcile.ServiceStatus).Schedule)
	is[time.Time](new(reconcile.ServiceStatus).Next)
	is[*reconcile.ScaleStatus](new(reconcile.ServiceStatus).Autoscale)
	is[bool](new(reconcile.ServiceStatus).Asleep)
	is[[]string](new(reconcile.ServiceStatus).Joined)
	is[[]string](new(reconcile.ServiceStatus).DependsOn)
	is[map[string]string](new(reconcile.ServiceStatus).Containers)
	is[state.Reason](new(reconcile.ServiceStatus).Down)

	is[int](new(reconcile.ScaleStatus).Min)
	is[int](new(reconcile.ScaleStatus).Max)
	is[state.Reason](new(reconcile.ScaleStatus).Reason)
	isComparable[reconcile.ScaleStatus]()

	is[state.Task](new(reconcile.TaskStatus).Task)
	is[state.Report](new(reconcile.TaskStatus).Report)
	is[string](new(reconcile.TaskStatus).NodeName)
	is[time.Time](new(reconcile.TaskStatus).Since)
	is[string](new(reconcile.TaskStatus).Image)
	is[bool](new(reconcile.TaskStatus).Earlier)
	is[string](new(reconcile.TaskStatus).Pod)
	is[func() bool](new(reconcile.TaskStatus).Over)
	is[func(joined string) bool](new(reconcile.TaskStatus).OwesStopReport)

	is[[]string](new(reconcile.NetworkNotice).Stacks)
	is[state.Reason](new(reconcile.NetworkNotice).Reason)

	is[string](new(reconcile.OverlayFault).From)
	is[string](new(reconcile.OverlayFault).To)
	is[state.Reason](new(reconcile.OverlayFault).Reason)
	isComparable[reconcile.OverlayFault]()

	is[string](new(reconcile.Balancing).Stack)
	is[string](new(reconcile.Balancing).Service)
	is[bool](new(reconcile.Balancing).Enable)
	is[string](new(reconcile.Balancing).VIPRange)
	isComparable[reconcile.Balancing]()
}

// apidiff does not compare the values of constants whose type has moved.
func TestReleasedConstants(t *testing.T) {
	for _, c := range [][2]string{
		{string(reconcile.RelationFirst), ""},
		{string(reconcile.RelationSame), "same"},
		{string(reconcile.RelationForward), "forward"},
		{string(reconcile.RelationRewind), "rewind"},
		{string(reconcile.RelationDiverged), "diverged"},
		{string(reconcile.RelationUnknown), "unknown"},
		{string(reconcile.BuildPending), "Pending"},
		{string(reconcile.BuildRunning), "Running"},
		{string(reconcile.BuildSucceeded), "Succeeded"},
		{string(reconcile.BuildFailed), "Failed"},
		{string(reconcile.VolumeBackup), "backup"},
		{string(reconcile.VolumeRestore), "restore"},
		{string(reconcile.VolumeMove), "move"},
		{string(reconcile.VolumeFailover), "failover"},
		{string(reconcile.VolumeDrain), "drain"},
		{string(reconcile.VolumeRemove), "remove"},
		{string(reconcile.VolumeForget), "forget"},
		{string(reconcile.VolumeChoose), "choose"},
		{string(reconcile.VolumeAccept), "accept"},
		{string(reconcile.DataStartsEmpty), "starts-empty"},
		{string(reconcile.DataLeftBehind), "left-behind"},
		{string(reconcile.PresenceAlive), "alive"},
		{string(reconcile.PresenceSuspected), "suspected"},
		{string(reconcile.PresenceGone), "gone"},
		{string(reconcile.PresenceLeft), "left"},
		{string(reconcile.PresenceUnheard), "unheard"},
		{string(reconcile.ActCreate), "create"},
		{string(reconcile.ActReplace), "replace"},
		{string(reconcile.ActUpdate), "update"},
		{string(reconcile.ActStart), "start"},
		{string(reconcile.ActStop), "stop"},
		{string(reconcile.ActRemove), "remove"},
		{string(reconcile.ActAccept), "accept"},
		{string(reconcile.ActBlock), "block"},
		{string(reconcile.ActFail), "fail"},
		{string(reconcile.ActWait), "wait"},
		{string(reconcile.ActRollback), "rollback"},
		{string(reconcile.ActFinish), "finish"},
		{string(reconcile.ActRefuse), "refuse"},
		{string(reconcile.ActGone), "gone"},
		{string(reconcile.ActReturn), "return"},
		{string(reconcile.ActStuck), "stuck"},
		{string(reconcile.ActScale), "scale"},
		{string(reconcile.CauseRevision), "revision"},
		{string(reconcile.CauseHeal), "heal"},
		{string(reconcile.CausePrune), "prune"},
		{string(reconcile.CausePerson), "person"},
		{string(reconcile.Synced), "Synced"},
		{string(reconcile.OutOfSync), "OutOfSync"},
		{string(reconcile.Blocked), "Blocked"},
		{string(reconcile.Failed), "Failed"},
		{string(reconcile.Healthy), "Healthy"},
		{string(reconcile.Suspended), "Suspended"},
		{string(reconcile.Progressing), "Progressing"},
		{string(reconcile.Missing), "Missing"},
		{string(reconcile.Degraded), "Degraded"},
		{string(reconcile.Builds), "build"},
		{string(reconcile.Written), "written-files"},
		{string(reconcile.StandbyCovers), "standby-cover"},
		{string(reconcile.UndoneJobs), "undone-job"},
	} {
		if c[0] != c[1] {
			t.Errorf("the released value %q has become %q", c[1], c[0])
		}
	}
}

var _ = map[reconcile.SiteRequest]bool{
	{Task: "", Host: "", Path: "", Port: uint16(0), TLSPort: uint16(0), H2C: true, Scheme: "", StopsAtRedirect: true, Text: ""}: true,
}
