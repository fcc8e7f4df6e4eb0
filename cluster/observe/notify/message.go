package notify

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/internal/clip"
)

const (
	maxBatch = 100
	// maxChatText leaves room for a heading within Discord's 2,000 characters, the lowest limit.
	maxChatText = 1800
)

// message is one delivery. Its JSON is the body of a webhook.
type message struct {
	Cluster       string         `json:"cluster,omitempty"`
	Notifications []notification `json:"notifications"`
}

// firstBatch returns as many notifications as fit into one message, and at least one.
func firstBatch(destinationType string, due []notification) []notification {
	isChat := destinationType != api.NotifyWebhook && destinationType != api.NotifySMTP
	size := 0
	for i, n := range due {
		size += n.size()
		if isFull := isChat && size > maxChatText; i == maxBatch || (isFull && i > 0) {
			return due[:i]
		}
	}
	return due
}

// size returns the bytes that a notification adds to a chat message.
func (n notification) size() int {
	return len(n.text()) + len(n.CommitURL) + len(n.URL) + len("\n\n") + len(n.links())*len("\n<>")
}

func (n notification) text() string {
	if n.isRoutine() {
		n.Severity = api.NotifySeverityInfo
	}
	text := fmt.Sprintf("[%s] %s", n.Severity, n.Title)
	if n.Count > 1 {
		text += fmt.Sprintf(" (latest of %d changes)", n.Count)
	}
	if n.Subject != "" {
		text += "\nCommit: " + n.Subject
	}
	if n.Author != "" {
		text += "\nAuthor: " + n.Author
	}
	lines := []string{strings.TrimSpace(text + "\n" + n.Message)}
	for _, line := range n.LogLines {
		lines = append(lines, "log: "+line)
	}
	return strings.Join(lines, "\n")
}

func (n notification) links() []string { return strings.Fields(n.CommitURL + " " + n.URL) }

// text returns the message as plain text, with the links below each notification.
func (m message) text() string {
	parts := make([]string, len(m.Notifications))
	for i, n := range m.Notifications {
		parts[i] = strings.Join(append([]string{n.text()}, n.links()...), "\n")
	}
	return strings.Join(parts, "\n\n")
}

// chatLinks returns each link once, as markup that follows the code block. No text of a commit is part of it.
func (m message) chatLinks() (markup string) {
	for _, n := range m.Notifications {
		for _, link := range n.links() {
			if line := "\n<" + link + ">"; !strings.Contains(markup, line) {
				markup += line
			}
		}
	}
	return markup
}

func (m message) origin() string { return strings.TrimSpace("gitopsd " + clip.Fitted(m.Cluster, 64)) }

// mostSevere prefers a complete outage to other errors.
func (m message) mostSevere() notification {
	return slices.MaxFunc(m.Notifications, func(a, b notification) int { return cmp.Compare(a.rank(), b.rank()) })
}

func (n notification) rank() int {
	if n.IsDown {
		return outageLevel
	}
	return n.Severity.Rank()
}

// leadWithWorst moves the most severe notification to the top, unless it would pass one of its own stack.
func leadWithWorst(batch []notification) []notification {
	worst := message{Notifications: batch}.mostSevere()
	at := slices.IndexFunc(batch, func(n notification) bool { return n.Stack == worst.Stack })
	if batch[at].ID != worst.ID {
		return batch
	}
	return slices.Concat(batch[at:at+1], batch[:at], batch[at+1:])
}

// urgency returns how loud a phone should be: 0 for routine news, 1 for a warning and 2 for an error.
func (m message) urgency() (urgency int) {
	for _, n := range m.Notifications {
		if !n.isRoutine() {
			urgency = max(urgency, n.Severity.Rank())
		}
	}
	return urgency
}

// subject summarizes the message in one line.
func (m message) subject() string {
	subject := "[" + m.origin() + "] " + m.mostSevere().Title
	switch more := len(m.Notifications) - 1; {
	case more == 0:
	case len(slices.DeleteFunc(slices.Clone(m.Notifications), notification.isRoutine)) == 1: // the others are no such problems
		subject += fmt.Sprintf(" (and %d routine)", more)
	default:
		subject += fmt.Sprintf(" (and %d more)", more)
	}
	return strings.Join(strings.Fields(subject), " ")
}

// withoutLinks returns the origin and the text of each notification.
func (m message) withoutLinks() string {
	parts := make([]string, len(m.Notifications))
	for i, n := range m.Notifications {
		parts[i] = n.text()
	}
	return m.origin() + "\n" + strings.Join(parts, "\n\n")
}

// codeBlock returns Markdown in which the text cannot format, link or mention.
func (m message) codeBlock() string {
	return "```\n" + strings.ReplaceAll(m.withoutLinks(), "`", "'") + "\n```"
}
