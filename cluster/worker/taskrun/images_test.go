package taskrun

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// market is a registry, a node and the other nodes: what each of them says. A digest, or an error when it begins with "!".
type market struct {
	runtime.Images
	registry, pull, local, peers, take string
	asked                              []string
}

func (m *market) say(who, what string) (string, error) {
	m.asked = append(m.asked, who)
	if text, bad := strings.CutPrefix(what, "!"); bad {
		kind := map[string]error{"missing": runtime.ErrNotFound, "permanent": runtime.ErrPermanent}[text]
		if kind == nil {
			kind = runtime.ErrUnavailable
		}
		return "", fmt.Errorf("%s says %s: %w", who, text, kind)
	}
	return what, nil
}

func (m *market) Resolve(context.Context, string, string) (string, error) {
	return m.say("registry", m.registry)
}

func (m *market) Ensure(_ context.Context, _, digest, _ string) (runtime.Image, error) {
	if m.pull == "" {
		m.pull = digest
	}
	d, err := m.say("pull", m.pull)
	return runtime.Image{Digest: d}, err
}

func (m *market) Local(context.Context, string, string) (runtime.Image, error) {
	d, err := m.say("local", cmp.Or(m.local, "!missing"))
	d, imported := strings.CutPrefix(d, "imported ")
	return runtime.Image{Digest: d, Imported: imported}, err
}

// others are a market's other nodes.
type others struct{ *market }

func (o others) Resolve(context.Context, string, string) (string, error) {
	return o.say("peers", o.peers)
}

func (o others) Fetch(context.Context, string, string, string) (runtime.Image, error) {
	d, err := o.say("take", o.take)
	return runtime.Image{Digest: d}, err
}

// An image comes from its registry, else from this node, else from another one, by the digest that the log knows or that all nodes would choose.
func TestWhereAnImageComesFrom(t *testing.T) {
	for name, c := range map[string]struct {
		market        market
		policy, known string // known is the log's digest
		alone         bool
		want, asked   string // want is a digest, or a part of the error
	}{
		"the registry has it":                           {market: market{registry: "d1"}, want: "d1", asked: "local registry pull"},
		"it was imported":                               {market: market{registry: "d2", local: "imported d1"}, want: "d1", asked: "local"},
		"it was pulled before":                          {market: market{registry: "d2", local: "d1"}, want: "d2", asked: "local registry pull"},
		"a digest of the log":                           {market: market{}, known: "d1", want: "d1", asked: "pull"},
		"the registry is silent, it is here":            {market: market{registry: "!silent", local: "d1"}, want: "d1", asked: "local registry"},
		"the registry is silent, another node has it":   {market: market{registry: "!silent", local: "!missing", peers: "d2", pull: "!silent", take: "d2"}, want: "d2", asked: "local registry peers pull take"},
		"the log knows the digest, another node has it": {market: market{pull: "!silent", take: "d1"}, known: "d1", want: "d1", asked: "pull take"},
		"nobody has it":                                 {market: market{registry: "!missing", local: "!missing", peers: "!missing"}, want: "registry says missing", asked: "local registry peers"},
		"nobody has what the log knows":                 {market: market{pull: "!silent", take: "!missing"}, known: "d1", want: "pull says silent", asked: "pull take"},
		"it breaks off":                                 {market: market{pull: "!silent", take: "!torn"}, known: "d1", want: "from another node also failed: take says torn", asked: "pull take"},
		"it can never run here":                         {market: market{pull: "!permanent"}, known: "d1", want: "pull says permanent", asked: "pull"},
		"always asks the registry":                      {market: market{registry: "!silent"}, policy: "always", want: "registry says silent", asked: "local registry"},
		"never asks no registry":                        {market: market{peers: "!missing"}, policy: "never", want: "gitopsd import", asked: "local peers"},
		"never, pinned and missing":                     {market: market{take: "!missing"}, known: "d1", policy: "never", want: "gitopsd import", asked: "local take"},
		"never, pinned and here":                        {market: market{local: "d1"}, known: "d1", policy: "never", want: "d1", asked: "local"},
		"never, on another node":                        {market: market{peers: "d1", take: "d1"}, policy: "never", want: "d1", asked: "local peers take"},
		"a node that is alone":                          {market: market{registry: "!silent", local: "!missing"}, alone: true, want: "registry says silent", asked: "local registry"},
	} {
		m := c.market
		w := &Host{cfg: Config{Images: &m}}
		if !c.alone {
			w.cfg.Peers = others{&m}
		}
		j := &Job{Host: w, Digests: map[string]string{"web": c.known}}
		img, err := j.EnsureImage(t.Context(), &manifest.Container{Name: "web", Image: "web:1", PullPolicy: c.policy})
		got := img.Digest
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) || (err == nil) != (got == c.want) || strings.Join(m.asked, " ") != c.asked {
			t.Errorf("%s: %q after asking %q; want %q after %q", name, got, m.asked, c.want, c.asked)
		}
		if err != nil && !errors.Is(err, runtime.ErrUnavailable) && !errors.Is(err, runtime.ErrNotFound) && !errors.Is(err, runtime.ErrPermanent) {
			t.Errorf("%s: the error lost its kind: %v", name, err)
		}
	}
}

func TestCanceledLookupDoesNotFailOtherTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j, c := &Job{Host: NewHost(Config{})}, &manifest.Container{}
		resolve := func(ctx context.Context, _, _ string) (string, error) {
			time.Sleep(time.Minute)
			return "d1", ctx.Err()
		}
		unwanted, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		go func() { _, _ = j.resolveTag(unwanted, c, resolve) }()
		synctest.Wait()
		if digest, err := j.resolveTag(t.Context(), c, resolve); err != nil || digest != "d1" {
			t.Errorf("got %q, %v", digest, err)
		}
	})
}
