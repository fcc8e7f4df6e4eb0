package notify

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/textproto"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/wneessen/go-mail"
	"github.com/wneessen/go-mail/smtp"

	"github.com/gitopsd/gitopsd/cluster/api"
)

var defaultMailPorts = map[string]string{"smtp": "587", "smtps": "465", "smtp+plain": "25"}

// sendMail delivers a message over SMTP. The connection is closed when ctx ends.
func sendMail(ctx context.Context, u *url.URL, config *tls.Config, to api.NotifySpec, m message) error {
	msg := mail.NewMsg()
	if err := msg.From(to.From); err != nil {
		return err
	}
	if err := msg.To(to.To...); err != nil {
		return err
	}
	msg.Subject(m.subject())
	msg.SetUserAgent("gitopsd")
	msg.SetGenHeader("Auto-Submitted", "auto-generated")
	msg.SetBodyString(mail.TypeTextPlain, m.text()+"\n")

	config.ServerName = u.Hostname()
	dial := func(context.Context, string, string) (net.Conn, error) { return dialMail(ctx, u, config) }
	options := []mail.Option{
		mail.WithTLSConfig(config), mail.WithDialContextFunc(dial), mail.WithHELO(heloName(u, msg)),
	}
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
	session, err := client.DialToSMTPClientWithContext(ctx)
	if err != nil {
		return err
	}
	defer client.CloseWithSMTPClient(session) //nolint:errcheck // the server has accepted or refused the message by then
	return submitMail(session, msg)
}

// rejectedError reports a message that was delivered, but not to all recipients. It must not be sent again.
type rejectedError struct{ rejections []string }

func (e *rejectedError) Error() string {
	return "delivered, but the server rejected " + strings.Join(e.rejections, "; ")
}

// submitMail sends a message to the recipients that the server accepts.
func submitMail(session *smtp.Client, msg *mail.Msg) error {
	from, fromErr := msg.GetSender(false)
	recipients, toErr := msg.GetRecipients()
	if err := cmp.Or(fromErr, toErr); err != nil {
		return err
	}
	if err := session.Mail(from); err != nil {
		return fmt.Errorf("the server rejected the sender %s: %w", from, err)
	}
	var rejections []string
	for _, address := range recipients {
		if err := session.Rcpt(address); errors.As(err, new(*textproto.Error)) {
			rejections = append(rejections, fmt.Sprintf("%s: %v", address, err))
		} else if err != nil {
			return err
		}
	}
	if len(rejections) == len(recipients) {
		return errors.New("the server rejected " + strings.Join(rejections, "; "))
	}
	body, err := session.Data()
	if err == nil {
		_, err = msg.WriteTo(body)
	}
	if err == nil {
		err = body.Close()
	}
	if err == nil && len(rejections) > 0 {
		return &rejectedError{rejections}
	}
	return err
}

// heloName returns the URL's helo parameter or else a qualified name, which some servers require.
func heloName(u *url.URL, msg *mail.Msg) string {
	name, _ := os.Hostname() // the sender's domain is used without it
	from := msg.GetFrom()[0].Address
	if !strings.Contains(name, ".") {
		name = from[strings.LastIndex(from, "@")+1:]
	}
	return cmp.Or(u.Query().Get("helo"), name)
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
