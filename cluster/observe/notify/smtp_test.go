package notify

import (
	"errors"
	"fmt"
	"net"
	"net/textproto"
	"regexp"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// serveStrictMail accepts one session, rejects the recipient "gone", and returns the commands.
func serveStrictMail(l net.Listener) (commands string) {
	conn, err := l.Accept()
	if err != nil {
		return err.Error()
	}
	defer conn.Close()
	text := textproto.NewConn(conn)
	text.PrintfLine("220 test")
	for line, err := text.ReadLine(); err == nil; line, err = text.ReadLine() {
		reply := "250 ok"
		switch commands += line + "\n"; {
		case strings.HasPrefix(line, "RCPT TO:<gone@"):
			reply = "550 no such user"
		case line == "QUIT":
			reply = "221 bye"
		case line == "DATA":
			text.PrintfLine("354 continue")
			text.ReadDotBytes()
		}
		text.PrintfLine("%s", reply)
	}
	return commands
}

func TestMailReachesTheAcceptedRecipients(t *testing.T) {
	for _, c := range []struct {
		to, query, commands string
		isDelivered         bool
	}{
		{"gone@example.org ops@example.org", "", `^EHLO \S+\.\S+\n(?s).*ops@example.org>\nDATA`, true},
		{"gone@example.org", "?helo=node.example.org", `^EHLO node.example.org\n(?s).*gone@example.org>\nQUIT`, false},
	} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		served := make(chan string)
		go func() { served <- serveStrictMail(l) }()
		spec := specFor(api.NotifySMTP, "smtp+plain://"+l.Addr().String()+c.query, nil)
		spec.To = strings.Fields(c.to)
		err = deliver(t.Context(), spec, sample)
		l.Close()
		commands := <-served
		if errors.As(err, new(*rejectedError)) != c.isDelivered || !strings.Contains(fmt.Sprint(err), "gone@example.org") ||
			!regexp.MustCompile(c.commands).MatchString(commands) {
			t.Errorf("%s: %v after\n%s", c.to, err, commands)
		}
	}
}
