package worker

// IsSettled reports whether the node has caught up with the cluster since the agent started.
func (w *Worker) IsSettled() bool { return w.cfg.Log.Settled() }
