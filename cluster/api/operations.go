package api

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// The scopes of an operation or a route.
const (
	stackScope   = true  // open to callers that are limited to some stacks
	clusterScope = false // refused to such callers
)

// builtinActions are the writes that every [Backend] handles. Features declare theirs beside their payloads.
// An approval has cluster scope because it covers a whole source.
var builtinActions = []Action[noPayload]{
	newAction(OpSync, RoleOperator, stackScope, onlyFields(validateSync), RunsWhilePaused),
	newAction(OpSuspend, RoleOperator, stackScope, onlyFields(requireStack)),
	newAction(OpResume, RoleOperator, stackScope, onlyFields(requireStack), FollowsGit, forceApproves),
	newAction(OpApprove, RoleOperator, clusterScope, onlyFields(validateApprove), RunsWhilePaused),
	newAction(OpRollback, RoleOperator, stackScope, onlyFields(requireStack), forceApproves),
	newAction(OpUnpin, RoleOperator, stackScope, onlyFields(requireStack), FollowsGit, forceApproves),
	newAction(OpRestart, RoleOperator, stackScope, onlyFields(requireStack), RunsLocally),
	newAction(OpPromote, RoleOperator, stackScope, onlyFields(requireStack)),
	newAction(OpPause, RoleOperator, stackScope, onlyFields(requireStack)),
	newAction(OpAbort, RoleOperator, stackScope, onlyFields(requireStack)),
	newAction(OpRetry, RoleOperator, stackScope, onlyFields(requireStack), FollowsGit, forceApproves),
	newAction(OpRefresh, RoleOperator, stackScope, onlyFields(requireStack)),
	newAction(OpJobRun, RoleOperator, stackScope, onlyFields(requireService)),
	newAction(OpExec, RoleOperator, stackScope, onlyFields(requireTask), runsCommand),
	newAction(OpRun, RoleOperator, stackScope, onlyFields(requireService, validateRun), runsCommand),
	newAction(OpRunEnd, RoleOperator, stackScope, onlyFields(requireTask), runsCommand),
	newAction(OpSourceAdd, RoleAdmin, clusterScope, onlyFields(validateSourceAdd), RunsWhilePaused),
	newAction(OpSourceRemove, RoleAdmin, clusterScope, onlyFields(requireSource)),
	newAction(OpSecretSet, RoleAdmin, clusterScope, onlyFields(requireSecret), takesSource, takesStack),
	newAction(OpSecretRemove, RoleAdmin, clusterScope, onlyFields(requireSecret)),
	newAction(OpSecretRevert, RoleAdmin, clusterScope, onlyFields(requireSecret)),
	newAction(OpRegistryLogin, RoleAdmin, clusterScope,
		onlyFields(requireRegistry, validateLogin), takesSource, takesStack),
	newAction(OpRegistryLogout, RoleAdmin, clusterScope, onlyFields(requireRegistry), takesSource, takesStack),
	newAction(OpVolumeForget, RoleAdmin, clusterScope, onlyFields(requireVolume), KeepsDeployed),
	newAction(OpVolumeRemove, RoleAdmin, clusterScope, onlyFields(requireVolume)),
	newAction(OpNodeDrain, RoleAdmin, clusterScope,
		onlyFields(requireNode, validateDrainDeadline), KeepsDeployed, MovesTasks),
	newAction(OpNodePause, RoleAdmin, clusterScope, onlyFields(requireNode)),
	newAction(OpNodeResume, RoleAdmin, clusterScope, onlyFields(requireNode), KeepsDeployed),
	newAction(OpNodeLabel, RoleAdmin, clusterScope, onlyFields(requireNode, checkLabels), KeepsDeployed, MovesTasks),
	newAction(OpNodeRemove, RoleAdmin, clusterScope, onlyFields(requireNode), KeepsDeployed, RunsWhilePaused, MovesTasks,
		RunsBesideOldNodes),
	newAction(OpNodeConfirmGone, RoleAdmin, clusterScope, onlyFields(requireNode), KeepsDeployed, RunsWhilePaused,
		RunsBesideOldNodes),
	newAction(OpTokenCreate, RoleAdmin, clusterScope, onlyFields(validateTokenCreate)),
	newAction(OpTokenRemove, RoleAdmin, clusterScope, onlyFields(requireToken), RunsBesideOldNodes),
	newAction(OpRotate, RoleAdmin, clusterScope, onlyFields(validateRotate)),
	newAction(OpAccessCreate, RoleAdmin, clusterScope, onlyFields(validateAccessCreate), RunsWhilePaused),
	newAction(OpAccessRemove, RoleAdmin, clusterScope, onlyFields(requireToken), RunsWhilePaused, RunsBesideOldNodes),
	newAction(OpNetworkEnable, RoleAdmin, clusterScope, onlyFields(validateNetwork)),
	newAction(OpNetworkDisable, RoleAdmin, clusterScope, onlyFields(validateNetwork)),
	newAction(OpRestoreApprove, RoleAdmin, clusterScope, onlyFields(), RunsWhilePaused, RunsBesideOldNodes),
}

// OperationKinds lists the kinds of operation that every [Backend] handles. See also [Action].
func OperationKinds() []OperationKind {
	kinds := make([]OperationKind, len(builtinActions))
	for i, a := range builtinActions {
		kinds[i] = a.Kind
	}
	return kinds
}

// authorize returns an error unless the caller may request the operation on the stack.
func (k OperationKind) authorize(c Caller, stack string) error {
	o, err := k.definition()
	if err != nil {
		return err
	}
	if err := c.authorize(string(k), o.least, o.scoped); err != nil {
		return err
	}
	return c.reach(stack)
}

// authorize is [OperationKind.authorize], except that a caller may also sync its own source, and that a forced deployment
// or run is an approval.
func (op Operation) authorize(c Caller) error {
	if op.Force && op.Kind.Has(forceApproves) {
		command := strings.TrimPrefix(string(op.Kind), "volume.") // rollback is the command for volume.rollback too
		return c.authorize(command+" --force", RoleOperator, clusterScope)
	}
	if op.Kind == OpRun && op.Force {
		return c.authorize("run --force", RoleAdmin, clusterScope)
	}
	if op.Kind == OpSync && op.Source != "" && c.ownsSource(op.Source) {
		c.Stacks = nil
	}
	if op.SkipChecks { // it releases all stacks of the source
		if err := c.authorize("sync --skip-checks", RoleOperator, clusterScope); err != nil {
			return err
		}
	}
	return op.Kind.authorize(c, op.Stack)
}

// Check validates an operation without consulting the cluster state.
func (op Operation) Check() error {
	o, err := op.Kind.definition()
	switch {
	case err != nil:
		return err
	case op.ID == "" || len(op.ID) > 128:
		return Invalidf("%s needs an id of 1 to 128 characters, which makes retries safe", op.Kind)
	case len(op.Reason) > maxReason:
		return Invalidf("%s: the reason has %d bytes; the limit is %d", op.Kind, len(op.Reason), maxReason)
	}
	if err := o.validate(op); err != nil {
		return err
	}
	return validateScope(op)
}

func (op Operation) require(ok bool, what string) error {
	if ok {
		return nil
	}
	return Invalidf("%s needs %s", op.Kind, what)
}

func requireStack(op Operation) error  { return op.require(op.Stack != "", "a stack") }
func requireSource(op Operation) error { return op.require(op.Source != "", "a source") }
func requireVolume(op Operation) error { return op.require(op.Volume != "", "a volume") }
func requireNode(op Operation) error   { return op.require(op.Node != "", "a node") }
func requireToken(op Operation) error  { return op.require(op.Token != "", "a token") }

func requireService(op Operation) error {
	return op.require(op.Stack != "" && op.Service != "", "a service, written STACK/SERVICE")
}

func requireTask(op Operation) error {
	isOfService := state.IsTaskOf(op.Task, state.ServiceKey(op.Stack, op.Service))
	isOneOff := state.IsTaskID(op.Task) && strings.HasPrefix(op.Task, op.Stack+"/run-") // see state.OneOffID
	return op.require(op.Stack != "" && (isOfService || isOneOff), "a task of its stack and service")
}

func requireSecret(op Operation) error {
	return op.require(op.Secret != nil && secretName.MatchString(op.Secret.Name),
		"a secret name of letters, digits, ., - and _, or STACK/NAME for a stack's secret")
}

func requireRegistry(op Operation) error {
	return op.require(op.Secret != nil && registryName().MatchString(op.Secret.Name),
		"a registry as HOST or HOST:PORT, without https://")
}

func validateSync(op Operation) error {
	return op.require(op.Source == "" || op.Stack == "", "a source or a stack, not both")
}

func validateApprove(op Operation) error {
	return op.require((op.Source == "") != (op.Stack == ""), "a source or a stack")
}

func validateSourceAdd(op Operation) error {
	if op.SourceSpec == nil {
		return Invalidf("%s needs a source", op.Kind)
	}
	return op.SourceSpec.Check()
}

func validateAccessCreate(op Operation) error {
	if op.Access == nil {
		return Invalidf("%s needs the name, role and hash of the access token", op.Kind)
	}
	return op.Access.Check()
}

func validateLogin(op Operation) error {
	if n := len(op.Secret.Value); n == 0 || n > maxLogin {
		return Invalidf("%s needs a password of 1 to %d bytes", op.Kind, maxLogin)
	}
	return op.require(len(op.User) <= maxLogin && !strings.ContainsAny(op.User, ":\x00\n"),
		"a user name without colons or newlines")
}

func validateTokenCreate(op Operation) error {
	switch {
	case op.Role != "" && op.Role != state.RoleServer && op.Role != state.RoleWorker:
		return Invalidf("unknown node role %q: use server or worker", clip.Marked(string(op.Role), 100))
	case op.Restricted && op.Role == state.RoleServer:
		return Invalidf("a server cannot be restricted: use --role worker, or omit --restricted")
	case op.TTL != 0 && (op.TTL < minTokenTTL || op.TTL > maxTokenTTL):
		return Invalidf("join token TTL %s is out of range: use %s to %s", op.TTL, minTokenTTL, maxTokenTTL)
	}
	return nil
}

func validateRotate(op Operation) error {
	if op.Force && op.What != RotateAuthority {
		return Invalidf("--now applies only to `rotate authority`")
	}
	return op.require(slices.Contains(rotations, op.What), "one of: "+strings.Join(rotations, ", "))
}

func validateNetwork(op Operation) error {
	return op.require(op.Service == "" || op.Stack != "", "the stack of the service, written STACK/SERVICE")
}
