package workflow

const (
	MaxKeep    = maxKeep
	RetryDelay = retryDelay
)

var RunningUsers = runningUsers
