package routing

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/cluster/traffic/certs"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

const (
	// publishTimeout is how long an order waits for all nodes to know its challenge.
	publishTimeout = 20 * time.Second
	publishPoll    = 100 * time.Millisecond
)

// obtainLocally returns a user's own certificate, or one from the internal CA.
func (is *issuer) obtainLocally(ctx context.Context, v *state.View, req *request) (string, error) {
	if req.mode == manifest.TLSInternal {
		ca, err := is.ensureSecret(ctx, caSecret, is.createCA)
		if err != nil {
			return "", err
		}
		return certs.Issue(ca, req.host, is.Now().Wall)
	}
	chain, chainErr := is.openUserSecret(v, req.tls.Certificate)
	key, keyErr := is.openUserSecret(v, req.tls.Key)
	if err := cmp.Or(chainErr, keyErr); err != nil {
		return "", err
	}
	pair, err := tls.X509KeyPair(chain, key)
	if err != nil {
		return "", fmt.Errorf("secret %s: %w; supply a PEM chain and its key", req.tls.Certificate, err)
	}
	return certs.Encode(pair)
}

// appliedSecret returns the value of a secret in the applied release of the stack that defines it.
// The latest value may come from a revision that is blocked, not yet approved or rolled back.
func appliedSecret(v *state.View, name string) (state.Entry[state.Secret], bool) {
	e, ok := v.Secrets.Get(name)
	owner := v.Stacks.Ref(e.Value.Stack)
	if owner == nil || owner.Value.Applied == nil {
		return e, ok
	}
	release, _ := v.Releases.Get(owner.Value.Applied.Release)
	for _, s := range release.Value.Stack.Secrets {
		if s.Name == name {
			_, e, ok = v.SecretOf(manifest.SecretUse{Secret: name, Ref: s.Ref})
		}
	}
	return e, ok
}

func (is *issuer) openUserSecret(v *state.View, name string) ([]byte, error) {
	e, ok := appliedSecret(v, name)
	if !ok || name[0] == '.' && !strings.HasPrefix(name, manifest.SealedPrefix) { // a stack can name only its own of those
		return nil, fmt.Errorf("secret %s has no value; set it with `gitopsctl secret set %[1]s`", name)
	}
	return is.Secrets.Open(e.Value)
}

func (is *issuer) createCA() (string, state.Item, error) {
	ca, err := certs.NewCA(is.Now().Wall)
	if err != nil {
		return "", nil, err
	}
	root, err := certs.Parse(ca)
	return ca, state.Item{roots.Set(singleton, certs.Chain(root))}, err
}

// ensureSecret opens a secret. On first use, it commits the value and changes that create returns.
func (is *issuer) ensureSecret(
	ctx context.Context, name string, create func() (string, state.Item, error),
) (value string, err error) {
	if is.View().Secrets.Ref(name) != nil {
		err = is.Secrets.OpenJSON(name, &value)
		return value, err
	}
	value, changes, err := create()
	if err != nil {
		return "", err
	}
	sealed, err := is.Secrets.SealJSON(name, value)
	if err != nil {
		return "", err
	}
	return value, commit(ctx, is.leader, append(changes, state.Put(name, 0, sealed))...)
}

// startOrder runs an ACME order in the background.
func (is *issuer) startOrder(ctx context.Context, req *request, challenges []string) (err error) {
	order := certs.Order{Host: req.host, Challenges: challenges, Settings: req.settings, Responder: is}
	order.Settings.ACMEDirectory = cmp.Or(req.settings.ACMEDirectory, is.defaultDirectory)
	order.AccountKey, err = is.ensureSecret(ctx, accountSecret, func() (string, state.Item, error) {
		key, err := certs.NewAccountKey()
		return key, nil, err
	})
	if err == nil && req.settings.DNSProvider != "" {
		err = is.Secrets.OpenJSON(dnsSecret, &order.DNSCredential)
	}
	if err != nil {
		return is.store(ctx, orderResult{request: req, err: err})
	}
	is.ordering[req.host] = true
	is.orders.Go(func() {
		bundle, err := order.Obtain(ctx)
		is.finished <- orderResult{req, bundle, err}
		is.wake.Set()
	})
	return nil
}

// Publish implements [certs.Responder]. A node that stays behind does not fail the order, because
// the host name may not lead to it.
func (is *issuer) Publish(ctx context.Context, host, keyAuthorization string) error {
	if err := commit(ctx, is.leader, challenges.Set(host, keyAuthorization)); err != nil {
		return err
	}
	index := is.View().Index
	for deadline := time.Now().Add(publishTimeout); time.Now().Before(deadline); {
		nodes, errs := is.gather(ctx, is.View(), "")
		isKnown := len(errs) == 0
		for _, node := range nodes {
			isKnown = isKnown && node.Index >= index
		}
		if isKnown {
			break
		}
		if !ctxtime.Sleep(ctx, publishPoll) {
			return ctx.Err()
		}
	}
	return nil
}

// usersStatus records which value of an htpasswd secret the nodes have.
type usersStatus struct {
	Ref   string `json:"ref,omitempty"`
	Error string `json:"error,omitempty"`
}

// userListChanges copies the htpasswd secrets in use to all nodes. An invalid one admits nobody,
// because it may have been meant to revoke a password.
func (is *issuer) userListChanges(v *state.View, all []routes.Route) (items []state.Item) {
	used := map[string]bool{}
	for _, r := range all {
		rules, _ := r.Rules()
		for i := range rules {
			used[rules[i].BasicAuth] = true
		}
	}
	delete(used, "")
	for name, e := range userLists.All(v) {
		if !used[name] {
			items = append(items, append(deleteSecret(v, usersPrefix+name), userLists.Delete(name, e.Version)))
		}
	}
	for name := range used {
		source, _ := appliedSecret(v, name)
		if e, ok := userLists.Get(v, name); ok && e.Value.Ref == source.Value.Ref {
			continue
		}
		status, item := usersStatus{Ref: source.Value.Ref}, deleteSecret(v, usersPrefix+name)
		if sealed, err := is.sealUsers(v, name); err != nil {
			status.Error = clip.Bytes(err.Error(), maxMessage)
		} else {
			item = state.Item{state.Set(sealed.Name, sealed)}
		}
		items = append(items, append(item, userLists.Set(name, status)))
	}
	return items
}

func (is *issuer) sealUsers(v *state.View, name string) (state.Secret, error) {
	file, err := is.openUserSecret(v, name)
	if err != nil {
		return state.Secret{}, err
	}
	if _, err := manifest.ParseUsers(file); err != nil {
		return state.Secret{}, fmt.Errorf("secret %s: %w", name, err)
	}
	return is.Secrets.SealJSON(usersPrefix+name, string(file))
}
