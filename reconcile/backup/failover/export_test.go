package failover

const (
	ConfirmTimeout   = confirmTimeout
	MaintenanceTime  = maintenanceTime
	ReasonByOperator = reasonByOperator
	RetryDelay       = retryDelay
	SwitchRetryDelay = switchRetryDelay
)
