package ingress

import (
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
)

// split holds the weighted routes that share the requests of one match.
type split struct {
	routes   []*route
	sequence *atomic.Uint64 // kept across tables, so that frequent updates favor no route
}

// splitID is equal for the routes of one split.
func (r *Route) splitID() routeID {
	stack, _, _ := strings.Cut(r.Service, "/")
	return routeID{stack, r.Match("")}
}

func (c *config) joinSplit(r *route, old *config) {
	id := r.splitID()
	r.split = inherit(c.splits, nil, id)
	r.split.routes = append(r.split.routes, r)
	r.split.sequence = new(atomic.Uint64)
	if previous := old.splits[id]; previous != nil {
		r.split.sequence = previous.sequence
	}
}

// choose returns the route for a request and all its retries.
func (s *split) choose(req *http.Request) *route {
	var total uint64
	for _, r := range s.routes {
		if r.share() > 0 && r.hasSession(req) {
			return r
		}
		total += r.share()
	}
	turn := nextTurn(s.sequence, total)
	for _, r := range s.routes {
		if turn < r.share() {
			return r
		}
		turn -= r.share()
	}
	lastResort := slices.IndexFunc(s.routes, func(r *route) bool { return r.pool.hasTasks() })
	return s.routes[max(lastResort, 0)]
}

// share returns the route's weight, or 0 while the others get its requests.
func (r *route) share() uint64 {
	needsNoTask := r.Sleep != nil || r.Redirect.To != ""
	if needsNoTask || r.pool.hasTasks() && !r.IsLastResort {
		return uint64(r.Weight)
	}
	return 0
}

func (r *route) hasSession(req *http.Request) bool {
	return r.Sticky && len(req.CookiesNamed(r.sessionCookie())) > 0
}

// findMember returns the route with an ID among the route and its split, or nil. The route may be nil.
func (r *route) findMember(id routeID) *route {
	if r == nil || r.id == id {
		return r
	}
	if r.split != nil {
		for _, member := range r.split.routes {
			if member.id == id {
				return member
			}
		}
	}
	return nil
}

// withoutSplits keeps only the route with the largest share of each split. An older process would use any one of them.
func (t *Table) withoutSplits() *Table {
	shareOf := func(r *Route) int {
		if r.IsLastResort {
			return 0
		}
		return r.Weight
	}
	largest := map[routeID]*Route{}
	for i := range t.Routes {
		r := &t.Routes[i]
		if best := largest[r.splitID()]; r.Weight > 0 && (best == nil || shareOf(r) > shareOf(best)) {
			largest[r.splitID()] = r
		}
	}
	out := *t
	out.Routes = slices.DeleteFunc(slices.Clone(t.Routes), func(r Route) bool {
		return r.Weight > 0 && largest[r.splitID()].Service != r.Service
	})
	return &out
}
