package api

import (
	"context"
	"net/http"
	"strconv"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file keeps a client from using an agent that is older than [state.OldestPeerFormat]. Such an agent ignores
// unknown query parameters and omits fields, so its responses would look right and be wrong.

const (
	// headerFormat is the newest log format that the agent reads. Releases up to 0.11.0 do not send it.
	headerFormat = "Gitopsd-Format"
	versionPath  = "/v1/version"
)

// withFormatHeader returns the routes with handlers that set headerFormat.
func withFormatHeader(routes []route) []route {
	for i, rt := range routes {
		routes[i].handle = func(w http.ResponseWriter, r *http.Request) error {
			w.Header().Set(headerFormat, strconv.Itoa(state.Format))
			return rt.handle(w, r)
		}
	}
	return routes
}

// RefuseOutdatedAgent makes every request but that for its version fail if the agent is older than release 0.12.0. A write
// then fails before it is sent, which costs one more request unless a read has preceded it.
func (c *Client) RefuseOutdatedAgent() { c.needsAgentCheck.Store(true) }

// isFromSupportedAgent reports whether a response shows that its agent is recent enough. The format of the log does not,
// because another node may hold it back.
func isFromSupportedAgent(resp *http.Response) bool {
	format, err := strconv.Atoi(resp.Header.Get(headerFormat))
	return err == nil && format >= state.OldestPeerFormat
}

// checkAgent returns an error if the agent is outdated.
func (c *Client) checkAgent(ctx context.Context) error {
	if !c.needsAgentCheck.Load() {
		return nil
	}
	v, err := c.Ping(ctx)
	if err != nil {
		return err
	}
	if c.needsAgentCheck.Load() && v.Format < state.OldestPeerFormat {
		return Conflictf("the agent runs gitopsd %s, which is too old for this gitopsctl; upgrade that agent, "+
			"or use the gitopsctl of its release", v.Version)
	}
	c.needsAgentCheck.Store(false)
	return nil
}
