package cmdline

import (
	"strconv"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// NotifyAdd returns the command for a destination. It prompts for the URL, which may be a credential.
func NotifyAdd(s api.NotifySpec) Command {
	c := Command{words: []string{"notify", "add", s.Name}}
	c.addText("type", s.Type, api.NotifyWebhook)
	c.addEach("stack", s.Stacks...)
	c.addText("severity", string(s.Severity), string(api.NotifySeverityInfo))
	if s.GroupWindow != 0 {
		c.addDuration("group-window", s.GroupWindow, 5*time.Minute)
	}
	if s.Delay != nil {
		c.addDuration("delay", *s.Delay, 90*time.Second)
	}
	c.addIf(s.Logs, "logs", "")
	c.addText("from", s.From, "")
	c.addEach("to", s.To...)
	c.addFile("ca-file", s.CA)
	c.addFile("secret-file", string(s.Secret))
	return c
}

// HookSet returns the command for the hook. It prompts for a webhook's URL, which may be a credential.
func HookSet(s api.HookSpec) Command {
	c := Command{words: []string{"hook", "set"}}
	c.addIf(s.Command, "command", "")
	c.addText("min-nodes", strconv.Itoa(s.MinNodes), "0")
	c.addText("max-nodes", strconv.Itoa(s.MaxNodes), "0")
	c.addDuration("grow-after", s.GrowAfter, 30*time.Second)
	c.addDuration("idle-after", s.IdleAfter, 10*time.Minute)
	c.addFile("ca-file", s.CA)
	c.addFile("secret-file", string(s.Secret))
	return c
}

// StoreSet returns the command for a secret store.
func StoreSet(s api.StoreSpec) Command {
	c := Command{words: []string{"store", "set", s.Name}}
	if s.URL != "" {
		c.words = append(c.words, s.URL)
	}
	c.addText("kind", s.Kind, api.StoreVault)
	c.addIf(s.AllowHTTP, "allow-http", "")
	c.addText("namespace", s.Namespace, "")
	c.addDuration("refresh", s.Refresh, 5*time.Minute)
	for _, grant := range s.Allow {
		c.addEach("allow", grant.Source+"="+grant.Path)
	}
	c.addFile("ca-file", s.CA)
	c.addFile("token-file", string(s.Token))
	return c
}

// RepositoryAdd returns the command for a backup repository.
func RepositoryAdd(s api.RepositorySpec) Command {
	c := Command{words: []string{"volume", "repository", "add", s.Name, s.URL}}
	c.addEach("stack", s.Stacks...)
	c.addText("state-to", s.StateRecipient, "")
	c.addText("region", s.Region, "")
	c.addFile("ca-file", s.CACert)
	c.addIf(s.AccessKeyID != "", "access-key-id", "ID")
	c.addFile("secret-key-file", string(s.SecretKey))
	c.addFile("known-hosts-file", s.KnownHosts)
	c.addFile("ssh-key-file", string(s.SSHKey))
	c.addFile("password-file", string(s.Password))
	return c
}
