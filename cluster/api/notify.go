package api

import (
	"fmt"
	"net/mail"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/cluster/internal/outbound"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The operations and routes of notifications.
var (
	NotifyAdd    = newAction("notify.add", RoleAdmin, clusterScope, validateNotifyAdd)
	NotifyRemove = newAction[NotifyName]("notify.remove", RoleAdmin, clusterScope, nil)
	NotifyTest   = newAction[NotifyName]("notify.test", RoleAdmin, clusterScope, nil)
	NotifyList   = newEndpoint[struct{}, []NotifyInfo]("GET /v1/notifications", RoleAdmin, clusterScope,
		"List notification destinations")

	MetricNotifyPending = newGauge("gitopsd_notifications_pending",
		"Notifications that have not been delivered yet.", "destination")
	MetricNotifyFailing = newGauge("gitopsd_notifications_failing",
		"1 if the last delivery to the destination failed.", "destination")
)

// The types of notification destinations.
const (
	NotifyWebhook  = "webhook"
	NotifySlack    = "slack"
	NotifyDiscord  = "discord"
	NotifyNtfy     = "ntfy"
	NotifySMTP     = "smtp"
	NotifyTelegram = "telegram"
	NotifyGotify   = "gotify"
	NotifyApprise  = "apprise"
	// NotifyHeartbeat gets no messages. The leader requests its URL every minute.
	NotifyHeartbeat = "heartbeat"
)

// NotifySeverity is info, warning or error.
type NotifySeverity string

// The severities, in ascending order.
const (
	NotifySeverityInfo    NotifySeverity = "info"
	NotifySeverityWarning NotifySeverity = "warning"
	NotifySeverityError   NotifySeverity = "error"
)

// Rank orders severities. It is negative for an unknown one.
func (s NotifySeverity) Rank() int {
	return slices.Index([]NotifySeverity{NotifySeverityInfo, NotifySeverityWarning, NotifySeverityError}, s)
}

// NotifyName selects a destination.
type NotifyName struct {
	Name string `json:"name"`
}

// NotifySettings is the part of a destination that is not secret.
type NotifySettings struct {
	Name        string            `json:"name"`
	Type        string            `json:"type"`
	Stacks      []string          `json:"stacks,omitempty"`      // glob patterns; empty selects the whole cluster
	Severity    NotifySeverity    `json:"severity,omitempty"`    // the lowest that is sent; default info
	GroupWindow manifest.Duration `json:"groupWindow,omitempty"` // default 5m
	From        string            `json:"from,omitempty"`        // SMTP only
	To          []string          `json:"to,omitempty"`          // SMTP only
	// Logs adds the last lines of a failed task, with its known secrets masked.
	Logs bool `json:"logs,omitempty" since:"11"`
	// Delay is how long a problem must last before it is sent. The default is 90 seconds.
	Delay *manifest.Duration `json:"delay,omitempty" since:"13"`
}

// NotifyCredentials is the part of a destination that is stored encrypted.
type NotifyCredentials struct {
	URL    Word   `json:"url"`
	Secret Word   `json:"secret,omitempty"` // signing key, ntfy token or SMTP password
	CA     string `json:"ca,omitempty"`     // PEM certificates that replace the system's
}

// NotifySpec defines a destination.
type NotifySpec struct {
	NotifySettings
	NotifyCredentials
}

// NotifyInfo is a destination with its delivery status.
type NotifyInfo struct {
	NotifySettings
	Host     string    `json:"host"`
	Pending  int       `json:"pending"`
	LastSent time.Time `json:"lastSent,omitzero"`
	Error    string    `json:"error,omitempty"` // of the last attempt
}

const (
	maxNotifyList   = 100 // stack patterns or recipients
	maxNotifySpec   = 64 << 10
	maxNotifyWindow = manifest.Duration(24 * time.Hour)
)

func validateNotifyAdd(op Operation, s NotifySpec) error {
	if !sourceName.MatchString(s.Name) {
		return Invalidf("invalid destination name %q: use up to 63 letters, digits, ., - and _", clip.Marked(s.Name, 100))
	}
	if len(op.Payload.RawMessage) > maxNotifySpec {
		return Invalidf("destination %s: the definition exceeds %d bytes", s.Name, maxNotifySpec)
	}
	for _, problem := range []string{s.settingsProblem(), s.credentialsProblem(), s.mailProblem()} {
		if problem != "" {
			return Invalidf("destination %s: %s", s.Name, problem)
		}
	}
	return nil
}

func (s NotifySpec) settingsProblem() string {
	types := []string{
		NotifyWebhook, NotifySlack, NotifyDiscord, NotifyNtfy, NotifyTelegram, NotifyGotify, NotifyApprise, NotifySMTP,
		NotifyHeartbeat,
	}
	switch {
	case !slices.Contains(types, s.Type):
		return fmt.Sprintf("unknown type %q; use one of %s", clip.Marked(s.Type, 40), strings.Join(types, ", "))
	case s.Type == NotifyHeartbeat && (len(s.Stacks) > 0 || s.Logs || s.Secret != ""):
		return "a heartbeat carries no message; omit --stack, --logs and --secret-file"
	case s.Severity != "" && s.Severity.Rank() < 0:
		return fmt.Sprintf("unknown severity %q; use info, warning or error", clip.Marked(string(s.Severity), 40))
	case s.GroupWindow < 0 || s.GroupWindow > maxNotifyWindow:
		return "the group window must be positive and at most 24h"
	case s.Delay != nil && (*s.Delay < 0 || *s.Delay > maxNotifyWindow):
		return "the delay must be between 0 and 24h"
	case len(s.Stacks) > maxNotifyList || len(s.To) > maxNotifyList:
		return fmt.Sprintf("at most %d stack patterns and recipients are allowed", maxNotifyList)
	}
	for _, pattern := range s.Stacks {
		if _, err := path.Match(pattern, ""); err != nil || pattern == "" {
			return fmt.Sprintf("invalid stack pattern %q; use a name or a pattern such as shop-*", clip.Marked(pattern, 100))
		}
	}
	return ""
}

func (s NotifySpec) credentialsProblem() string {
	schemes := []string{"https", "http"}
	if s.Type == NotifySMTP {
		schemes = []string{"smtp", "smtps", "smtp+plain"}
	}
	u, err := url.Parse(string(s.URL))
	switch {
	case err != nil || u.Hostname() == "" || !slices.Contains(schemes, u.Scheme):
		return "the URL needs a host and one of the schemes " + strings.Join(schemes, ", ")
	case s.Type == NotifyWebhook && s.Secret == "":
		return "a webhook needs a signing key; pass --secret-file"
	case s.Type == NotifyNtfy && strings.Trim(u.Path, "/") == "":
		return "the URL must end with the ntfy topic"
	case s.Type == NotifySMTP && s.Secret != "" && u.User == nil:
		return "a password needs a user name; write the URL as smtp://USER@HOST"
	case u.Scheme == "smtp+plain" && u.User != nil:
		return "smtp+plain would send the password unencrypted; use smtp or smtps"
	case strings.ContainsFunc(string(s.Secret), unicode.IsControl):
		return "the secret must be one line of text"
	case s.CA != "" && !outbound.HasCertificate(s.CA):
		return "the CA file contains no PEM certificate"
	}
	return s.pushProblem(u)
}

func (s NotifySpec) pushProblem(u *url.URL) string {
	switch hasSecret := s.Secret != ""; {
	case s.Type == NotifyTelegram && u.Query().Get("chat_id") == "":
		return "the URL needs a chat; write it as https://api.telegram.org?chat_id=ID"
	case s.Type == NotifyTelegram && strings.Trim(u.Query().Get("message_thread_id"), "0123456789") != "":
		return "message_thread_id must be the number of a topic"
	case s.Type == NotifyTelegram && hasSecret == strings.Contains(u.Path, "/bot"):
		return "pass the bot's token once: with --secret-file, or in the URL as /botTOKEN"
	case s.Type == NotifyGotify && !hasSecret && !u.Query().Has("token"):
		return "Gotify needs an application token; pass --secret-file"
	case s.Type == NotifyApprise && !strings.Contains(u.Path, "/notify"):
		return "the URL must end with /notify/KEY"
	case s.Type == NotifyApprise && hasSecret && u.User == nil:
		return "a password needs a user name; write the URL as https://USER@HOST/notify/KEY"
	}
	return ""
}

func (s NotifySpec) mailProblem() string {
	if s.Type != NotifySMTP {
		if s.From != "" || len(s.To) > 0 {
			return "--from and --to apply only to the type smtp"
		}
		return ""
	}
	if s.From == "" || len(s.To) == 0 {
		return "the type smtp needs --from and --to"
	}
	for _, address := range append([]string{s.From}, s.To...) {
		if _, err := mail.ParseAddress(address); err != nil {
			return fmt.Sprintf("invalid mail address %q; write it as name@example.org", clip.Marked(address, 100))
		}
	}
	return ""
}
