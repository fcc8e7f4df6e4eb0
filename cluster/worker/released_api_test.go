package worker_test

import (
	"context"
	"io"
	"net/netip"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/console"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func is[T any](T) {}

func isComparable[T comparable]() {}

// These released types are aliases of internal ones, which apidiff cannot follow (see .ci/compat-moved).
// This function compiles only while they keep their released fields and methods.
func _() {
	type releasedRuntime interface {
		Create(context.Context, worker.ContainerSpec) error
		Get(context.Context, string) (worker.Container, error)
		List(context.Context) ([]worker.Container, error)
		Remove(context.Context, string) error
		Start(context.Context, string) error
		Stop(context.Context, string, string, time.Duration) error
		Watch(context.Context, func(worker.Event)) error
	}
	is[worker.Runtime](releasedRuntime(nil))
	is[releasedRuntime](worker.Runtime(nil))

	type releasedInspector interface {
		Exec(context.Context, string, worker.ExecRequest) (int, error)
		Resume(context.Context, string) error
		Stats(context.Context, string) (worker.Stats, error)
		Update(context.Context, string, manifest.Resources) error
	}
	is[worker.Inspector](releasedInspector(nil))
	is[releasedInspector](worker.Inspector(nil))

	type releasedImages interface {
		Describe(context.Context, string, string) (worker.Image, error)
		Ensure(context.Context, string, string, string) (worker.Image, error)
		Import(context.Context, io.Reader) ([]string, error)
		Local(context.Context, string, string) (worker.Image, error)
		Platforms(context.Context, string) ([]string, error)
		Prune(context.Context, []string, time.Time) ([]string, error)
		Resolve(context.Context, string, string) (string, error)
	}
	is[worker.Images](releasedImages(nil))
	is[releasedImages](worker.Images(nil))

	type releasedPeers interface {
		Fetch(context.Context, string, string, string) (worker.Image, error)
		Resolve(context.Context, string, string) (string, error)
	}
	is[worker.Peers](releasedPeers(nil))
	is[releasedPeers](worker.Peers(nil))

	type releasedImageStore interface {
		ImageDir() string
		RemoveImage(context.Context, string) (bool, error)
		StoredImages(context.Context, bool) ([]worker.StoredImage, error)
		WritableSize(context.Context) (int64, error)
	}
	is[worker.ImageStore](releasedImageStore(nil))
	is[releasedImageStore](worker.ImageStore(nil))

	type releasedUserResolver interface {
		ResolveUser(context.Context, *manifest.Container, string) (int, int, error)
	}
	is[worker.UserResolver](releasedUserResolver(nil))
	is[releasedUserResolver](worker.UserResolver(nil))

	type releasedLayerSizer interface {
		LayerSize(context.Context, string) (manifest.Bytes, error)
	}
	is[worker.LayerSizer](releasedLayerSizer(nil))
	is[releasedLayerSizer](worker.LayerSizer(nil))

	type releasedLayerKeeper interface {
		RemoveLayer(context.Context, string) error
	}
	is[worker.LayerKeeper](releasedLayerKeeper(nil))
	is[releasedLayerKeeper](worker.LayerKeeper(nil))

	type releasedSignaler interface {
		Signal(context.Context, string, string) error
	}
	is[worker.Signaler](releasedSignaler(nil))
	is[releasedSignaler](worker.Signaler(nil))

	type releasedStopper interface {
		DiscardExit(context.Context, string) error
		Exec(context.Context, string, worker.ExecRequest) (int, error)
		List(context.Context) ([]worker.Container, error)
		Local(context.Context, string, string) (worker.Image, error)
		Stop(context.Context, string, string, time.Duration) error
	}
	is[worker.Stopper](releasedStopper(nil))
	is[releasedStopper](worker.Stopper(nil))

	type releasedCounterReader interface {
		Counters(context.Context, worker.Container) (worker.Counters, error)
	}
	is[worker.CounterReader](releasedCounterReader(nil))
	is[releasedCounterReader](worker.CounterReader(nil))

	is[string](new(worker.Image).Ref)
	is[string](new(worker.Image).Digest)
	is[worker.ImageConfig](new(worker.Image).Config)
	is[bool](new(worker.Image).Imported)

	is[string](new(worker.ImageConfig).User)
	is[[]string](new(worker.ImageConfig).Entrypoint)
	is[[]string](new(worker.ImageConfig).Cmd)
	is[[]string](new(worker.ImageConfig).Shell)
	is[[]string](new(worker.ImageConfig).Env)
	is[string](new(worker.ImageConfig).WorkingDir)
	is[[]string](new(worker.ImageConfig).Volumes)
	is[string](new(worker.ImageConfig).StopSignal)
	is[*manifest.Health](new(worker.ImageConfig).Health)
	is[[]string](new(worker.ImageConfig).Ports)
	is[func(*manifest.Container) ([]string, []string)](new(worker.ImageConfig).ProcessOf)

	is[string](new(worker.StoredImage).Digest)
	is[[]string](new(worker.StoredImage).Names)
	is[time.Time](new(worker.StoredImage).Added)
	is[bool](new(worker.StoredImage).Imported)
	is[bool](new(worker.StoredImage).HasContainer)
	is[map[string]int64](new(worker.StoredImage).Parts)

	is[string](new(worker.ContainerSpec).ID)
	is[map[string]string](new(worker.ContainerSpec).Labels)
	is[string](new(worker.ContainerSpec).Image)
	is[string](new(worker.ContainerSpec).Digest)
	is[manifest.Container](new(worker.ContainerSpec).Spec)
	is[[]worker.HostMount](new(worker.ContainerSpec).Mounts)
	is[string](new(worker.ContainerSpec).NetNS)
	is[string](new(worker.ContainerSpec).Hostname)
	is[string](new(worker.ContainerSpec).Domain)
	is[string](new(worker.ContainerSpec).PIDMode)
	is[string](new(worker.ContainerSpec).IPCMode)
	is[string](new(worker.ContainerSpec).UserNS)
	is[map[string]string](new(worker.ContainerSpec).Sysctls)
	is[string](new(worker.ContainerSpec).Cgroup)
	is[string](new(worker.ContainerSpec).PIDFrom)
	is[string](new(worker.ContainerSpec).IPCFrom)
	is[string](new(worker.ContainerSpec).Seccomp)
	is[string](new(worker.ContainerSpec).Layer)
	is[string](new(worker.ContainerSpec).LogDir)
	is[console.Pipes](new(worker.ContainerSpec).Pipes)
	is[string](new(worker.ContainerSpec).Stack)
	is[string](new(worker.ContainerSpec).Service)

	is[string](new(worker.HostMount).Type)
	is[string](new(worker.HostMount).Source)
	is[string](new(worker.HostMount).Target)
	is[[]string](new(worker.HostMount).Options)
	is[*worker.FileSystem](new(worker.HostMount).From)
	is[bool](new(worker.HostMount).ReadOnlyBelow)
	is[bool](new(worker.HostMount).CopyUp)
	is[bool](new(worker.HostMount).Real)

	is[string](new(worker.FileSystem).Type)
	is[string](new(worker.FileSystem).Device)
	is[[]string](new(worker.FileSystem).Options)

	is[worker.Phase]("")

	is[string](new(worker.Container).ID)
	is[map[string]string](new(worker.Container).Labels)
	is[string](new(worker.Container).Image)
	is[string](new(worker.Container).Digest)
	is[worker.Phase](new(worker.Container).Phase)
	is[int](new(worker.Container).PID)
	is[int](new(worker.Container).ExitCode)
	is[bool](new(worker.Container).OOMKilled)
	is[time.Time](new(worker.Container).StartedAt)
	is[time.Time](new(worker.Container).ExitedAt)
	is[manifest.Resources](new(worker.Container).Limits)
	is[string](new(worker.Container).Asked)

	is[string](new(worker.Event).ID)
	is[worker.EventKind](new(worker.Event).Kind)
	isComparable[worker.Event]()

	is[worker.EventKind]("")

	is[[]string](new(worker.ExecRequest).Command)
	is[[]string](new(worker.ExecRequest).Env)
	is[string](new(worker.ExecRequest).User)
	is[string](new(worker.ExecRequest).WorkingDir)
	is[bool](new(worker.ExecRequest).TTY)
	is[io.Reader](new(worker.ExecRequest).Stdin)
	is[io.Writer](new(worker.ExecRequest).Stdout)
	is[io.Writer](new(worker.ExecRequest).Stderr)
	is[time.Duration](new(worker.ExecRequest).Timeout)
	is[<-chan [2]uint16](new(worker.ExecRequest).Resize)
	is[string](new(worker.ExecRequest).Once)
	is[time.Duration](new(worker.ExecRequest).Interval)
	is[bool](new(worker.ExecRequest).ByOperator)

	is[manifest.Bytes](new(worker.Stats).Memory)
	is[time.Duration](new(worker.Stats).CPUTotal)
	isComparable[worker.Stats]()

	is[worker.Origin]("")

	is[time.Duration](new(worker.Counters).CPU)
	is[time.Duration](new(worker.Counters).CPUUser)
	is[time.Duration](new(worker.Counters).CPUSystem)
	is[time.Duration](new(worker.Counters).CPUThrottled)
	is[int64](new(worker.Counters).Periods)
	is[int64](new(worker.Counters).ThrottledPeriods)
	is[int64](new(worker.Counters).Memory)
	is[int64](new(worker.Counters).WorkingSet)
	is[int64](new(worker.Counters).RSS)
	is[int64](new(worker.Counters).Cache)
	is[int64](new(worker.Counters).OOMKills)
	is[int64](new(worker.Counters).Threads)
	is[[]worker.InterfaceCounters](new(worker.Counters).Interfaces)
	is[[]worker.DiskCounters](new(worker.Counters).Disks)

	is[string](new(worker.InterfaceCounters).Name)
	is[int64](new(worker.InterfaceCounters).RxBytes)
	is[int64](new(worker.InterfaceCounters).RxPackets)
	is[int64](new(worker.InterfaceCounters).RxErrors)
	is[int64](new(worker.InterfaceCounters).RxDropped)
	is[int64](new(worker.InterfaceCounters).TxBytes)
	is[int64](new(worker.InterfaceCounters).TxPackets)
	is[int64](new(worker.InterfaceCounters).TxErrors)
	is[int64](new(worker.InterfaceCounters).TxDropped)
	isComparable[worker.InterfaceCounters]()

	is[string](new(worker.DiskCounters).Device)
	is[int64](new(worker.DiskCounters).Major)
	is[int64](new(worker.DiskCounters).Minor)
	is[int64](new(worker.DiskCounters).ReadBytes)
	is[int64](new(worker.DiskCounters).WriteBytes)
	is[int64](new(worker.DiskCounters).Reads)
	is[int64](new(worker.DiskCounters).Writes)
	isComparable[worker.DiskCounters]()

	type releasedBalancer interface {
		Flows(context.Context, ...netip.Addr) ([]network.Flow, error)
		ProbePeers(context.Context) ([]string, error)
		SetBalancing(context.Context, network.Balancing) error
	}
	is[worker.Balancer](releasedBalancer(nil))
	is[releasedBalancer](worker.Balancer(nil))

	type releasedFirewall interface {
		SetPolicy(context.Context, network.Policy) error
	}
	is[worker.Firewall](releasedFirewall(nil))
	is[releasedFirewall](worker.Firewall(nil))

	is[uint16](new(worker.Proxy).Port)
	is[[]netip.AddrPort](new(worker.Proxy).Destinations)

	is[worker.DataCheck]((func(*state.View, state.Task, *manifest.Service, *manifest.Stack) error)(nil))

	type releasedDataKeeper interface {
		AfterStop(string)
		BeforeStart(context.Context, state.Task, map[string]string, func(container string) int)
		HasData(context.Context, string, time.Time) bool
		KeepLayer(context.Context, state.Task, string, string) error
		KeepVolume(context.Context, state.Volume) error
		NoteAccess(string)
		Prepare(context.Context, state.Task, map[string]string)
	}
	is[worker.DataKeeper](releasedDataKeeper(nil))
	is[releasedDataKeeper](worker.DataKeeper(nil))

	type releasedDockerAPI interface {
		Drain(context.Context, string)
		Socket(context.Context, string) (string, error)
	}
	is[worker.DockerAPI](releasedDockerAPI(nil))
	is[releasedDockerAPI](worker.DockerAPI(nil))

	is[worker.IdentityWriter]((func(context.Context, string, *manifest.Container) error)(nil))

	type releasedImageGate interface {
		Check(context.Context, worker.GatedImage) *worker.Refusal
		IsActive() bool
	}
	is[worker.ImageGate](releasedImageGate(nil))
	is[releasedImageGate](worker.ImageGate(nil))

	is[string](new(worker.GatedImage).Stack)
	is[string](new(worker.GatedImage).Ref)
	is[string](new(worker.GatedImage).Digest)
	is[string](new(worker.GatedImage).Platform)
	is[bool](new(worker.GatedImage).IsBuilt)
	isComparable[worker.GatedImage]()

	is[state.Reason](new(worker.Refusal).Reason)
	is[bool](new(worker.Refusal).IsVerdict)
	isComparable[worker.Refusal]()

	is[worker.ExecRequest](new(worker.Session).ExecRequest)
	is[string](new(worker.Session).ID)
	is[string](new(worker.Session).Task)
	is[string](new(worker.Session).Container)
	is[[2]uint16](new(worker.Session).Size)
	is[*[]string](new(worker.Session).Entrypoint)
	is[bool](new(worker.Session).Force)
	is[bool](new(worker.Session).Outlives)
	is[bool](new(worker.Session).Detach)
}
