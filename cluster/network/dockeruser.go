package network

import (
	"regexp"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"github.com/google/nftables/xt"
)

// This file applies the administrator's rules in DOCKER-USER while no Docker calls that chain, as after its removal.

const (
	dockerUserChain = "DOCKER-USER"
	iptablesForward = "FORWARD"
	// callText follows the name of the instance in the comment of a rule that calls the chain.
	callText = ": call " + dockerUserChain + " "
)

// dockerBridge matches the interface in a rule. A name ends with a NUL, unless it was written with a wildcard.
var dockerBridge = regexp.MustCompile(`^(docker|br(-|$))`)

func isDockerUser(c *nftables.Chain) bool { return ofIptables(c) && c.Name == dockerUserChain }

// isDockerUserCall reports whether any instance of gitopsd has added the rule to call the chain.
func isDockerUserCall(r *nftables.Rule) bool { return strings.Contains(comment(r), callText) }

// callDockerUser makes our calls at the top of FORWARD match the wanted ones.
func (m *Manager) callDockerUser(reader *nftables.Conn, chain *nftables.Chain) error {
	table := foreignTable{reader, chain.Table}
	wanted := m.dockerUserCalls(table)
	have := slices.DeleteFunc(table.rules(iptablesForward), func(r *nftables.Rule) bool {
		return !m.isOpening(r) || !isDockerUserCall(r)
	})
	if slices.EqualFunc(have, wanted, func(r *nftables.Rule, want ruleSpec) bool { return comment(r) == want.text }) {
		return nil
	}
	var writer nftables.Conn
	// iptables creates the chain only with its first rule. One that exists keeps its policy.
	forward := writer.AddChain(&nftables.Chain{
		Table: chain.Table, Name: iptablesForward,
		Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookForward, Priority: nftables.ChainPriorityFilter,
	})
	for _, r := range have {
		r.Table, r.Chain = chain.Table, forward
		if err := writer.DelRule(r); err != nil {
			return err
		}
	}
	for _, want := range slices.Backward(wanted) {
		writer.InsertRule(&nftables.Rule{
			Table: chain.Table, Chain: forward, Exprs: want.exprs,
			UserData: userdata.AppendString(nil, userdata.TypeComment, want.text),
		})
	}
	return writer.Flush()
}

// dockerUserCalls returns the rules that send each packet of our interfaces through the chain once. There are none if
// it is empty or has another caller.
func (m *Manager) dockerUserCalls(table foreignTable) []ruleSpec {
	isCaller := func(r *nftables.Rule) bool { return parseRule(r).target == dockerUserChain && !isDockerUserCall(r) }
	rules := table.reachableRules(dockerUserChain, map[string]bool{})
	if len(rules) == 0 || slices.ContainsFunc(table.reachableRules(iptablesForward, map[string]bool{}), isCaller) {
		return nil
	}
	ours, tag := m.cfg.Name+"-", m.cfg.Name+callText
	call := []expr.Any{&expr.Counter{}, verdict(expr.VerdictJump, dockerUserChain)}
	inbound := join([]expr.Any{&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1}, compare(expr.CmpOpNeq, []byte(ours))}, oif(ours))
	// Such a chain may admit what containers send by their bridge, and drop the rest.
	if slices.ContainsFunc(rules, namesDockerBridge) {
		return []ruleSpec{{text: tag + "for published ports", exprs: join(inbound, toTranslatedPort(), call)}}
	}
	return []ruleSpec{
		{text: tag + "from our interfaces", exprs: join(iif(ours), call)},
		{text: tag + "to our interfaces", exprs: join(inbound, call)},
	}
}

func namesDockerBridge(r *nftables.Rule) bool {
	for i := 1; i < len(r.Exprs); i++ {
		meta, isMeta := r.Exprs[i-1].(*expr.Meta)
		name, isComparison := r.Exprs[i].(*expr.Cmp)
		if !isMeta || !isComparison {
			continue
		}
		isInterface := meta.Key == expr.MetaKeyIIFNAME || meta.Key == expr.MetaKeyOIFNAME
		if isInterface && dockerBridge.Match(name.Data) {
			return true
		}
	}
	return false
}

// toTranslatedPort is `-m conntrack --ctstate DNAT --ctdir ORIGINAL`. iptables cannot show the native form.
func toTranslatedPort() []expr.Any {
	const stateDNAT = 1 << 7 // XT_CONNTRACK_STATE_DNAT
	var info xt.ConntrackMtinfo3
	info.MatchFlags = uint16(xt.ConntrackState | xt.ConntrackDirection | xt.ConntrackStateAlias)
	info.StateMask = stateDNAT
	return []expr.Any{&expr.Match{Name: "conntrack", Rev: 3, Info: &info}}
}
