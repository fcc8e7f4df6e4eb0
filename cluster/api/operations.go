package api

import (
	"cmp"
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

// validators check the fields of an operation, in order.
type validators []func(Operation) error

// operation defines who may request one kind of write, and what a valid request is.
type operation struct {
	kind       OperationKind
	least      Role
	scoped     bool
	validators validators
}

// operations defines every write. An approval has cluster scope because it covers a whole source.
var operations = []operation{
	{OpSync, RoleOperator, stackScope, validators{validateSync}},
	{OpSuspend, RoleOperator, stackScope, validators{requireStack}},
	{OpResume, RoleOperator, stackScope, validators{requireStack}},
	{OpApprove, RoleOperator, clusterScope, validators{validateApprove}},
	{OpRollback, RoleOperator, stackScope, validators{requireStack}},
	{OpUnpin, RoleOperator, stackScope, validators{requireStack}},
	{OpRestart, RoleOperator, stackScope, validators{requireStack}},
	{OpPromote, RoleOperator, stackScope, validators{requireStack}},
	{OpPause, RoleOperator, stackScope, validators{requireStack}},
	{OpAbort, RoleOperator, stackScope, validators{requireStack}},
	{OpRetry, RoleOperator, stackScope, validators{requireStack}},
	{OpRefresh, RoleOperator, stackScope, validators{requireStack}},
	{OpJobRun, RoleOperator, stackScope, validators{requireService}},
	{OpExec, RoleOperator, stackScope, validators{requireTask}},
	{OpRun, RoleOperator, stackScope, validators{requireService, validateRun}},
	{OpRunEnd, RoleOperator, stackScope, validators{requireTask}},
	{OpSourceAdd, RoleAdmin, clusterScope, validators{validateSourceAdd}},
	{OpSourceRemove, RoleAdmin, clusterScope, validators{requireSource}},
	{OpSecretSet, RoleAdmin, clusterScope, validators{requireSecret}},
	{OpSecretRemove, RoleAdmin, clusterScope, validators{requireSecret}},
	{OpSecretRevert, RoleAdmin, clusterScope, validators{requireSecret}},
	{OpRegistryLogin, RoleAdmin, clusterScope, validators{requireRegistry, validateLogin}},
	{OpRegistryLogout, RoleAdmin, clusterScope, validators{requireRegistry}},
	{OpVolumeForget, RoleAdmin, clusterScope, validators{requireVolume}},
	{OpVolumeRemove, RoleAdmin, clusterScope, validators{requireVolume}},
	{OpNodeDrain, RoleAdmin, clusterScope, validators{requireNode, validateDrainDeadline}},
	{OpNodePause, RoleAdmin, clusterScope, validators{requireNode}},
	{OpNodeResume, RoleAdmin, clusterScope, validators{requireNode}},
	{OpNodeLabel, RoleAdmin, clusterScope, validators{requireNode, checkLabels}},
	{OpNodeRemove, RoleAdmin, clusterScope, validators{requireNode}},
	{OpNodeConfirmGone, RoleAdmin, clusterScope, validators{requireNode}},
	{OpTokenCreate, RoleAdmin, clusterScope, validators{validateTokenCreate}},
	{OpTokenRemove, RoleAdmin, clusterScope, validators{requireToken}},
	{OpRotate, RoleAdmin, clusterScope, validators{validateRotate}},
	{OpAccessCreate, RoleAdmin, clusterScope, validators{validateAccessCreate}},
	{OpAccessRemove, RoleAdmin, clusterScope, validators{requireToken}},
	{OpNetworkEnable, RoleAdmin, clusterScope, validators{validateNetwork}},
	{OpNetworkDisable, RoleAdmin, clusterScope, validators{validateNetwork}},
	{OpRestoreApprove, RoleAdmin, clusterScope, nil},
}

// OperationKinds lists the kinds of operation that every [Backend] handles. See also [Action].
func OperationKinds() []OperationKind {
	kinds := make([]OperationKind, len(operations))
	for i, o := range operations {
		kinds[i] = o.kind
	}
	return kinds
}

func (k OperationKind) definition() (operation, error) {
	for _, a := range actions {
		if a.kind == k {
			return a.operation, nil
		}
	}
	i := slices.IndexFunc(operations, func(o operation) bool { return o.kind == k })
	if i < 0 {
		return operation{}, Invalidf("unknown operation %q (valid operations: %v)",
			clip.Marked(string(k), 100), OperationKinds())
	}
	return operations[i], nil
}

// authorize returns an error unless the caller may request the operation on the stack.
func (k OperationKind) authorize(c Caller, stack string) error {
	o, err := k.definition()
	if err != nil {
		return err
	}
	return cmp.Or(c.authorize(string(k), o.least, o.scoped), c.reach(stack))
}

// authorize is [OperationKind.authorize], except that a caller may also sync its own source, and that a forced deployment
// or run is an approval.
func (op Operation) authorize(c Caller) error {
	if isRollback := op.Kind == OpRollback || op.Kind == RollBackWithData.Kind; isRollback && op.Force {
		return c.authorize("rollback --force", RoleOperator, clusterScope)
	}
	if followsGit := op.Kind == OpResume || op.Kind == OpUnpin || op.Kind == OpRetry; followsGit && op.Force {
		return c.authorize(string(op.Kind)+" --force", RoleOperator, clusterScope)
	}
	if op.Kind == OpRun && op.Force {
		return c.authorize("run --force", RoleAdmin, clusterScope)
	}
	if op.Kind == OpSync && op.Source != "" && c.ownsSource(op.Source) {
		c.Stacks = nil
	}
	if op.SkipChecks { // it releases all stacks of the source
		return cmp.Or(c.authorize("sync --skip-checks", RoleOperator, clusterScope), op.Kind.authorize(c, op.Stack))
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
	for _, validate := range o.validators {
		if err := validate(op); err != nil {
			return err
		}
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
	isOneOff := state.IsTaskID(op.Task) && strings.HasPrefix(op.Task, op.Stack+"/run-") // see reconcile.OneOffID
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
