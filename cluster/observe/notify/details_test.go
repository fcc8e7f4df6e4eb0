package notify

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func TestCommitTextStaysText(t *testing.T) {
	const link = "https://git.test/a/b/commit/c1"
	m := message{Notifications: []notification{{
		Title: "shop: deployed", CommitURL: link, Author: toLine("Ann\n[error] forged", maxAuthor),
		Subject: toLine("``` <!channel> [x](https://x.test) password=hunter2", maxSubject),
	}}}
	for _, kind := range []string{api.NotifySlack, api.NotifyDiscord, api.NotifyNtfy, api.NotifyWebhook} {
		var to api.NotifySpec
		to.Type = kind
		_, body := encode(to, m)
		text := string(body)
		if chat := (struct{ Text, Content string }{}); kind == api.NotifySlack || kind == api.NotifyDiscord {
			if err := json.Unmarshal(body, &chat); err != nil {
				t.Fatal(err)
			}
			text = chat.Text + chat.Content
			if parts := strings.Split(text, "```"); len(parts) != 3 || parts[2] != "\n<"+link+">" {
				t.Errorf("%s: only the link may be outside the code block: %s", kind, text)
			}
		}
		if !strings.Contains(text, link) || !strings.Contains(text, "Ann [error] forged") ||
			strings.Contains(text, "hunter2") || (kind == api.NotifySlack && strings.Contains(text, "<!channel")) {
			t.Errorf("%s: %s", kind, text)
		}
	}
}

func TestLongestNotificationFitsDiscord(t *testing.T) {
	fill := func(n int) string { return strings.Repeat("x", n) }
	m := message{Cluster: fill(99), Notifications: []notification{{
		Severity: api.NotifySeverityWarning, Count: 1e6, Title: fill(maxTitle), Message: fill(maxText),
		Subject: fill(maxSubject), Author: fill(maxAuthor), CommitURL: fill(maxLink), URL: "y" + fill(maxLink-1),
	}}}
	if n := len(m.codeBlock() + m.chatLinks()); n > 2000 {
		t.Errorf("%d characters", n)
	}
}
