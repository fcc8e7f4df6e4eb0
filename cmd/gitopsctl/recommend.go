package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (c *cli) recommendCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "recommend [STACK[/SERVICE]]",
		Short: "Recommend resource limits and reservations",
		Long: `Compare reservations and limits with measured usage, and print Compose settings that fit better.

CPU and MEMORY are the 95th percentile of the busiest task over the WATCHED period; PEAK is the
maximum. Reservations are based on the percentile and the memory limit on the peak, each plus
15%. Each node keeps one day of data until its agent restarts. A recommendation needs an hour of
data and is best after a day of typical load.

Exit codes: 0 success, 2 error.`,
		Example:           "  gitopsctl recommend shop/web",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.complete(oneOf(serviceNames)),
		RunE: c.reading(func(ctx context.Context, args []string) error {
			stack, service, _ := strings.Cut(strings.Join(args, ""), "/")
			return c.recommend(ctx, stack, service)
		}, "name"),
	}
}

func (c *cli) recommend(ctx context.Context, stack, service string) error {
	all, err := c.daemon().Usage(ctx, stack)
	if err != nil {
		return err
	}
	if service != "" {
		all = slices.DeleteFunc(all, func(u api.ContainerUse) bool { return u.Service != service && u.Container != service })
	}
	if len(all) == 0 && !c.structured() {
		c.note("no usage data yet: retry in a minute, or preferably after a day of typical load")
		return nil
	}
	t := &table{columns: []string{"SERVICE", "WATCHED", "CPU", "PEAK", "RESERVED", "LIMIT", "MEMORY", "PEAK", "RESERVED", "LIMIT"}}
	for _, u := range all {
		cpu := func(v manifest.CPU) cell { return text(some(v > 0, v)) }
		memory := func(v manifest.Bytes) cell { return text(some(v > 0, ceilMiB(v))) }
		name := u.Stack + "/" + u.Container
		t.add(name, text(name), text(strings.TrimSuffix((time.Duration(u.Minutes)*time.Minute).String(), "0s")), cpu(u.Used.CPU), cpu(u.Used.CPUPeak), cpu(u.Has.ReserveCPU), cpu(u.Has.CPU),
			memory(u.Used.Memory), memory(u.Used.MemoryPeak), memory(u.Has.ReserveMemory), memory(u.Has.Memory))
	}
	if err := c.print(t, list(all)); err != nil || c.output != "" {
		return err
	}
	c.writeSizes(all)
	return nil
}

// some is a value, or nothing.
func some(there bool, v fmt.Stringer) string {
	if !there {
		return ""
	}
	return v.String()
}

// ceilMiB rounds up to what people write.
func ceilMiB(b manifest.Bytes) manifest.Bytes { return (b + 1<<20 - 1) >> 20 << 20 }

// writeSizes prints the lines to commit, stack by stack.
func (c *cli) writeSizes(all []api.ContainerUse) {
	stack, early, short := "", []string{}, false
	for _, u := range all {
		if u.Minutes < api.AdviceAfter {
			early = append(early, report.CleanLine(u.Stack+"/"+u.Container))
			continue
		}
		limits, reservations := sizes(u.Advice.CPU, u.Advice.Memory), sizes(u.Advice.ReserveCPU, u.Advice.ReserveMemory)
		if limits+reservations == "" {
			continue
		}
		short = short || u.Minutes < 24*60
		if u.Stack != stack {
			stack = u.Stack
			fmt.Fprintf(c.out, "\n# %s\nservices:\n", report.CleanLine(stack))
		}
		fmt.Fprintf(c.out, "  %s:\n    deploy:\n      resources:\n", report.CleanLine(u.Container))
		if limits != "" {
			fmt.Fprintf(c.out, "        limits: {%s}\n", limits)
		}
		if reservations != "" {
			fmt.Fprintf(c.out, "        reservations: {%s}\n", reservations)
		}
	}
	if len(early) > 0 {
		c.note("no recommendation for %s: less than an hour of data; retry after a day of typical load",
			strings.Join(early, ", "))
	}
	if short {
		c.note("some services have less than a day of data (see WATCHED): check that it includes their peak load")
	}
	if stack == "" && len(early) == 0 {
		c.note("the current reservations and limits fit the measured usage")
	}
}

// sizes writes the values of limits or reservations as Compose has them.
func sizes(cpu manifest.CPU, memory manifest.Bytes) string {
	var out []string
	if cpu > 0 {
		out = append(out, fmt.Sprintf("cpus: %q", cpu))
	}
	if memory > 0 {
		out = append(out, fmt.Sprintf("memory: %dM", memory>>20))
	}
	return strings.Join(out, ", ")
}
