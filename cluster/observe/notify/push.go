package notify

import (
	"html"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// pushServices complete the URL and the header of a request, and return its JSON body.
var pushServices = map[string]func(u *url.URL, header http.Header, secret string, m message) map[string]any{
	api.NotifyTelegram: prepareTelegram,
	api.NotifyGotify:   prepareGotify,
	api.NotifyApprise:  prepareApprise,
}

// prepareTelegram marks the text as code, in which Telegram finds no mention, command or link.
func prepareTelegram(u *url.URL, _ http.Header, token string, m message) map[string]any {
	links := strings.NewReplacer("<", "", ">", "").Replace(m.chatLinks())
	body := map[string]any{
		"chat_id":              u.Query().Get("chat_id"),
		"text":                 "<code>" + html.EscapeString(m.withoutLinks()) + "</code>" + html.EscapeString(links),
		"parse_mode":           "HTML",
		"link_preview_options": map[string]bool{"is_disabled": true},
		"disable_notification": m.urgency() == 0,
	}
	if thread, err := strconv.Atoi(u.Query().Get("message_thread_id")); err == nil {
		body["message_thread_id"] = thread
	}
	if token != "" {
		u.Path = strings.TrimSuffix(u.Path, "/") + "/bot" + strings.TrimPrefix(token, "bot")
	}
	endPathWith(u, "/sendMessage")
	u.RawQuery = ""
	return body
}

func prepareGotify(u *url.URL, header http.Header, token string, m message) map[string]any {
	endPathWith(u, "/message")
	if token != "" {
		header.Set("X-Gotify-Key", token)
	}
	priorities := []int{2, 5, 8} // on Android: an icon, a sound, and a vibration too
	return map[string]any{"title": m.subject(), "message": m.text(), "priority": priorities[m.urgency()]}
}

func prepareApprise(u *url.URL, _ http.Header, password string, m message) map[string]any {
	if password != "" {
		u.User = url.UserPassword(u.User.Username(), password)
	}
	types := []string{"info", "warning", "failure"}
	body := map[string]any{"title": m.subject(), "body": m.text(), "type": types[m.urgency()], "format": "text"}
	if tag := u.Query().Get("tag"); tag != "" {
		body["tag"] = tag
	}
	return body
}

func endPathWith(u *url.URL, suffix string) {
	u.Path = strings.TrimSuffix(strings.TrimSuffix(u.Path, "/"), suffix) + suffix
}
