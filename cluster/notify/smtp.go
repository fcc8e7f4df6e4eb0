package notify

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/url"
	"slices"

	"github.com/wneessen/go-mail"
	"github.com/wneessen/go-mail/smtp"

	"github.com/gitopsd/gitopsd/cluster/api"
)

var defaultMailPorts = map[string]string{"smtp": "587", "smtps": "465", "smtp+plain": "25"}

// sendMail delivers a message over SMTP. The connection is closed when ctx ends.
func sendMail(ctx context.Context, u *url.URL, config *tls.Config, to api.NotifySpec, m message) error {
	msg := mail.NewMsg()
	if err := errors.Join(msg.From(to.From), msg.To(to.To...)); err != nil {
		return err
	}
	msg.Subject(m.subject())
	msg.SetUserAgent("gitopsd")
	msg.SetGenHeader("Auto-Submitted", "auto-generated")
	msg.SetBodyString(mail.TypeTextPlain, m.text()+"\n")

	config.ServerName = u.Hostname()
	dial := func(context.Context, string, string) (net.Conn, error) { return dialMail(ctx, u, config) }
	options := []mail.Option{mail.WithTLSConfig(config), mail.WithDialContextFunc(dial)}
	if u.Scheme != "smtp" { // only this scheme uses STARTTLS, and requires it
		options = append(options, mail.WithTLSPolicy(mail.NoTLS))
	}
	if u.User != nil {
		password, _ := u.User.Password()
		auth := &passwordAuth{user: u.User.Username(), password: cmp.Or(string(to.Secret), password)}
		options = append(options, mail.WithSMTPAuthCustom(auth))
	}
	client, err := mail.NewClient(u.Hostname(), options...)
	if err != nil {
		return err
	}
	return client.DialAndSendWithContext(ctx, msg)
}

func dialMail(ctx context.Context, u *url.URL, config *tls.Config) (net.Conn, error) {
	address := net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), defaultMailPorts[u.Scheme]))
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { conn.Close() })
	if u.Scheme == "smtps" {
		return tls.Client(conn, config), nil
	}
	return conn, nil
}

// passwordAuth uses PLAIN, or LOGIN if the server lacks it. Both refuse unencrypted connections.
type passwordAuth struct {
	smtp.Auth
	user, password string
}

func (a *passwordAuth) Start(server *smtp.ServerInfo) (string, []byte, error) {
	a.Auth = smtp.LoginAuth(a.user, a.password, server.Name, false)
	if slices.Contains(server.Auth, "PLAIN") {
		a.Auth = smtp.PlainAuth("", a.user, a.password, server.Name, false)
	}
	return a.Auth.Start(server)
}
