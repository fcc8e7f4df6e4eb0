package preflight

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/runtime/containerd"
	"github.com/gitopsd/gitopsd/cmd/internal/supervisor"
)

// Config describes the agent that is to run.
type Config struct {
	DataDir     string
	Containerd  string // socket
	Snapshotter string
	Keeper      string
	Overlay     network.Overlay
	Ports       []Port
	Clustered   bool // the node has joined a cluster, or is about to
	InUse       bool // the instance has run since the last boot and may hold its own ports
	// AwaitedFix is set if the agent would wait for the containerd instead of starting its own.
	AwaitedFix string
}

// Port is an address that the agent listens on.
type Port struct {
	Protocol    string // tcp or udp
	Address     string
	Flag        string // the flag that changes it
	ClusterOnly bool   // a single node does not open it
}

// Disk describes the file system of a directory, which need not exist yet.
type Disk struct {
	Path     string
	Free     uint64 // bytes
	InMemory bool
	Err      error // why it cannot be written
}

// Facts are the observed properties of a machine.
type Facts struct {
	Config
	Kernel          string
	HasTUN          bool
	HasBridgeFilter bool
	HasAppArmor     bool
	CgroupVersion   int
	Controllers     []string
	Programs        map[string]bool // found in PATH
	Network         network.HostSupport
	Runtime         containerd.HostSupport
	InitErr         error
	PortErrs        map[Port]error
	DNSPortErr      error // why the keeper cannot listen on its DNS port
	Now             time.Time
	ClockSynced     bool
	Disks           []Disk
}

// runtimePrograms are needed to start a private containerd.
var runtimePrograms = []string{"containerd", "containerd-shim-runc-v2", "runc"}

const inspectTimeout = 30 * time.Second

// Inspect examines this machine. It needs root.
func Inspect(ctx context.Context, config Config, nets *network.Manager) Facts {
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	f := Facts{
		Config:      config,
		Kernel:      readText("/proc/sys/kernel/osrelease"),
		HasTUN:      exists("/dev/net/tun"),
		HasAppArmor: readText("/sys/module/apparmor/parameters/enabled") == "Y",
		Network:     nets.InspectHost(),
		Runtime:     containerd.InspectHost(ctx, config.Containerd, config.Snapshotter, NearestExisting(config.DataDir)),
		Programs:    map[string]bool{},
		PortErrs:    map[Port]error{},
		Now:         time.Now(),
		Disks:       []Disk{inspectDisk(config.DataDir)},
	}
	f.HasBridgeFilter = exists("/proc/sys/net/bridge") ||
		exec.CommandContext(ctx, "modprobe", "--dry-run", "br_netfilter").Run() == nil
	f.CgroupVersion, f.Controllers = inspectCgroups(os.DirFS("/sys/fs/cgroup"))
	for _, name := range append([]string{"apparmor_parser"}, runtimePrograms...) {
		_, err := exec.LookPath(name)
		f.Programs[name] = err == nil
	}
	_, f.InitErr = supervisor.InitProgram(config.Keeper)
	for _, p := range config.Ports {
		f.PortErrs[p] = p.tryListen()
	}
	// The keeper binds only gateways, so this address conflicts just with a program that holds the port on all addresses.
	dns := fmt.Sprintf("127.0.0.1:%d", names.ListenPort)
	f.DNSPortErr = Port{Protocol: "udp", Address: dns}.tryListen()
	if f.DNSPortErr == nil {
		f.DNSPortErr = Port{Protocol: "tcp", Address: dns}.tryListen()
	}
	clock, err := unix.Adjtimex(new(unix.Timex))
	f.ClockSynced = err == nil && clock != unix.TIME_ERROR
	if f.Runtime.Running {
		f.Disks = append(f.Disks, inspectDisk(f.Runtime.Root))
	}
	return f
}

func inspectCgroups(root fs.FS) (version int, controllers []string) {
	if text, err := fs.ReadFile(root, "cgroup.controllers"); err == nil {
		return 2, strings.Fields(string(text))
	}
	mounted, _ := fs.Glob(root, "*/cgroup.procs") // the pattern is valid
	for _, path := range mounted {
		controllers = append(controllers, strings.Split(filepath.Dir(path), ",")...)
	}
	return 1, controllers
}

func (p Port) tryListen() (err error) {
	var socket io.Closer
	if p.Protocol == "udp" {
		socket, err = net.ListenPacket("udp", p.Address)
	} else {
		socket, err = net.Listen("tcp", p.Address)
	}
	if err != nil {
		return err
	}
	return socket.Close()
}

func inspectDisk(path string) Disk {
	dir := NearestExisting(path)
	var stat unix.Statfs_t
	if err := unix.Statfs(dir, &stat); err != nil {
		return Disk{Path: path, Err: err}
	}
	f, err := os.CreateTemp(dir, ".gitopsd-check-")
	if err == nil {
		closeErr := f.Close()
		removeErr := os.Remove(f.Name())
		err = errors.Join(closeErr, removeErr)
	}
	return Disk{Path: path, Free: stat.Bavail * uint64(stat.Bsize), InMemory: stat.Type == unix.TMPFS_MAGIC, Err: err}
}

// NearestExisting returns the path or the closest of its parents that exists.
func NearestExisting(path string) string {
	for !exists(path) && path != filepath.Dir(path) {
		path = filepath.Dir(path)
	}
	return path
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// readText returns the content of a kernel file, or "" if this kernel lacks it.
func readText(path string) string {
	text, _ := os.ReadFile(path)
	return strings.TrimSpace(string(text))
}
