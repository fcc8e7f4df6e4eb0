package api

import "strings"

// Metrics of the containers on the scraped node, under cAdvisor's names.
var (
	MetricContainerCPU        = containerMetric("cpu_usage_seconds_total", "CPU time.")
	MetricContainerCPUUser    = containerMetric("cpu_user_seconds_total", "CPU time in user mode.")
	MetricContainerCPUSystem  = containerMetric("cpu_system_seconds_total", "CPU time in the kernel.")
	MetricContainerPeriods    = containerMetric("cpu_cfs_periods_total", "Elapsed periods of the CPU limit.")
	MetricContainerThrottles  = containerMetric("cpu_cfs_throttled_periods_total", "Periods at the CPU limit.")
	MetricContainerThrottled  = containerMetric("cpu_cfs_throttled_seconds_total", "Time spent throttled.")
	MetricContainerMemory     = containerMetric("memory_usage_bytes", "Memory, including the page cache.")
	MetricContainerWorkingSet = containerMetric("memory_working_set_bytes", "Memory without inactive files.")
	MetricContainerRSS        = containerMetric("memory_rss", "Anonymous memory in bytes.")
	MetricContainerCache      = containerMetric("memory_cache", "Page cache in bytes.")
	MetricContainerLimit      = containerMetric("spec_memory_limit_bytes", "Memory limit; 0 if unlimited.")
	MetricContainerOOMs       = containerMetric("oom_events_total", "Processes killed for lack of memory.")
	MetricContainerThreads    = containerMetric("threads", "Threads.")
	MetricContainerStarted    = containerMetric("start_time_seconds", "Unix time of the start.")
	MetricContainerSeen       = containerMetric("last_seen", "Unix time of the sample.")

	MetricContainerRxBytes   = containerMetric("network_receive_bytes_total", "Incoming bytes.", "interface")
	MetricContainerRxPackets = containerMetric("network_receive_packets_total", "Incoming packets.", "interface")
	MetricContainerRxErrors  = containerMetric("network_receive_errors_total", "Incoming errors.", "interface")
	MetricContainerRxDropped = containerMetric("network_receive_packets_dropped_total", "Incoming drops.", "interface")
	MetricContainerTxBytes   = containerMetric("network_transmit_bytes_total", "Outgoing bytes.", "interface")
	MetricContainerTxPackets = containerMetric("network_transmit_packets_total", "Outgoing packets.", "interface")
	MetricContainerTxErrors  = containerMetric("network_transmit_errors_total", "Outgoing errors.", "interface")
	MetricContainerTxDropped = containerMetric("network_transmit_packets_dropped_total", "Outgoing drops.", "interface")

	MetricContainerReadBytes  = containerMetric("fs_reads_bytes_total", "Bytes read.", "device")
	MetricContainerWriteBytes = containerMetric("fs_writes_bytes_total", "Bytes written.", "device")
	MetricContainerReads      = containerMetric("fs_reads_total", "Read operations.", "device")
	MetricContainerWrites     = containerMetric("fs_writes_total", "Write operations.", "device")
)

// Metrics of the scraped node and its tasks.
var (
	MetricMachineCores  = newGauge("machine_cpu_cores", "CPUs of this node.", "node")
	MetricMachineMemory = newGauge("machine_memory_bytes", "Memory of this node.", "node")
	MetricTaskRestarts  = newCounter("gitopsd_task_restarts_total", "Restarts of a task on this node.",
		"stack", "service", "task", "node")
	MetricPodRestarts = newCounter("kube_pod_container_status_restarts_total",
		"Restarts of all containers of a Kubernetes pod on this node, counted under its main container.",
		"stack", "service", "task", "container", "node", "namespace", "pod")
	MetricTaskOOMKills = newCounter("gitopsd_task_oom_kills_total",
		"Times that a task on this node ran out of memory. It continues across restarts of the task.",
		"stack", "service", "task", "node")
	MetricDiskSize = newGauge("gitopsd_disk_size_bytes", "Size of a file system that holds the node's data.", "path")
	MetricDiskFree = newGauge("gitopsd_disk_free_bytes",
		"Free space of such a file system, without the blocks reserved for root.", "path")
)

// Metrics of log shipping on the scraped node.
var (
	MetricLogLines = newCounter("gitopsd_log_shipping_lines_total",
		"Log lines that the receiver accepted.", "stack", "service", "driver")
	MetricLogLosses = newCounter("gitopsd_log_shipping_losses_total",
		"Times that log lines were skipped because they were rejected or no longer on disk.",
		"stack", "service", "driver")
	MetricLogFailing = newGauge("gitopsd_log_shipping_failing",
		"Containers whose last attempt to ship logs failed.", "stack", "service", "driver")
)

func containerMetric(name, help string, extraLabels ...string) *Metric {
	labels := []string{"id", "name", "image", "stack", "service", "task", "container", "node", "namespace", "pod"}
	labels = append(labels, extraLabels...)
	if strings.HasSuffix(name, "_total") {
		return newCounter("container_"+name, help, labels...)
	}
	return newGauge("container_"+name, help, labels...)
}
