package state

// The IDs that one package gives, and another that cannot import it needs.
const (
	ReasonImageMissing = "image.missing"
	ReasonImageDenied  = "image.denied"
	ReasonPulling      = "image.pulling"
	ReasonRegistry     = "image.registry"
	ReasonHook         = "task.hook"
	ReasonLost         = "task.lost"
	ReasonOrder        = "task.order"
	ReasonUnready      = "task.unready"
	ReasonStopped      = "service.stopped"
	ReasonDataMissing  = "volume.data-missing"
	ReasonNetworkKept  = "network-kept"
	ReasonNoTasks      = "route.no-tasks"
	ReasonSiteAwaited  = "site.awaited"
	ReasonStandstill   = "cluster.standstill"
	ReasonBackupFailed = "backup.failed"
	ReasonEvicted      = "node.evicted"
)
