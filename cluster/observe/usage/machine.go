package usage

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// machine holds the kernel's counters. CPU times are summed over all cores since boot.
type machine struct {
	busy, idle          time.Duration
	cores               int
	memory, totalMemory int64
}

func readMachine() (machine, error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return machine{}, err
	}
	stat, statErr := proc.Stat()
	mem, memErr := proc.Meminfo()
	if err := errors.Join(statErr, memErr); err != nil {
		return machine{}, err
	}
	if mem.MemTotalBytes == nil || mem.MemAvailableBytes == nil {
		return machine{}, errors.New("/proc/meminfo lacks MemTotal or MemAvailable")
	}
	cpu, total := stat.CPUTotal, int64(*mem.MemTotalBytes)
	return machine{
		busy:  time.Duration((cpu.User + cpu.Nice + cpu.System + cpu.IRQ + cpu.SoftIRQ) * float64(time.Second)),
		idle:  time.Duration((cpu.Idle + cpu.Iowait + cpu.Steal) * float64(time.Second)),
		cores: len(stat.CPU), memory: total - int64(*mem.MemAvailableBytes), totalMemory: total,
	}, nil
}

func measureMachine(ctx context.Context, dataDir string) (api.NodeUsage, error) {
	before, beforeErr := readMachine()
	if !ctxtime.Sleep(ctx, cpuWindow) {
		return api.NodeUsage{}, ctx.Err()
	}
	after, afterErr := readMachine()
	var disk unix.Statfs_t
	if err := errors.Join(beforeErr, afterErr, unix.Statfs(dataDir, &disk)); err != nil {
		return api.NodeUsage{}, fmt.Errorf("measure the machine: %w", err)
	}
	busy, idle := max(after.busy-before.busy, 0), max(after.idle-before.idle, 0)
	return api.NodeUsage{
		Cores: float64(after.cores) * float64(busy) / float64(max(busy+idle, 1)), TotalCores: after.cores,
		Memory: after.memory, TotalMemory: after.totalMemory,
		Disk: int64(disk.Blocks-disk.Bavail) * disk.Bsize, TotalDisk: int64(disk.Blocks) * disk.Bsize,
	}, nil
}
