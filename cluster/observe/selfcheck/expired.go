package selfcheck

import (
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// expiredWorkers reports the workers that were off for too long to renew their certificates. They cannot report it.
func expiredWorkers(v *state.View, now time.Time) (notices []api.Notice) {
	for _, e := range v.Nodes.All() {
		node, cert := e.Value, e.Value.Certificate
		if node.Role != state.RoleWorker || cert == nil || now.Sub(cert.Ends) <= trust.RenewGrace {
			continue
		}
		message := fmt.Sprintf("the certificate of node %s expired on %s, too long ago to renew itself",
			node.Name, cert.Ends.Format(time.DateOnly))
		notices = append(notices, api.Notice{
			Reason: state.Reason{ID: catalog.NodeUnreached, Message: message},
			Node:   node.Name, Severity: api.SeverityWarning, Since: cert.Ends.Add(trust.RenewGrace),
			Action: "join it again with `gitopsctl token create --role worker --install`; it keeps its volumes",
		})
	}
	return notices
}
