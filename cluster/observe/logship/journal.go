package logship

import (
	"context"
	"encoding/binary"
	"net"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const journalSocket = "/run/systemd/journal/socket"

// connectJournal uses the native journal protocol, with the fields of Docker's driver.
func connectJournal(ctx context.Context, src source, socket string) (session, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unixgram", socket)
	if err != nil {
		return nil, err
	}
	fields := map[string]string{
		"CONTAINER_ID": src.id(), "CONTAINER_NAME": src.name(), "CONTAINER_TAG": src.tag(), "IMAGE_NAME": src.Image,
		"SYSLOG_IDENTIFIER": src.tag(), "GITOPS_STACK": src.Stack, "GITOPS_SERVICE": src.Service,
	}
	for name, value := range src.labels() {
		if name = strings.ToUpper(name); fields[name] == "" && !reservedField.MatchString(name) {
			fields[name] = value
		}
	}
	var common []byte
	for _, name := range state.Keys(fields) {
		common = appendField(common, name, fields[name])
	}
	return newSocketSession(ctx, conn, func(out []byte, e tasklog.Entry) []byte {
		out = appendField(out, "MESSAGE", string(e.Text))
		out = appendField(out, "PRIORITY", strconv.Itoa(severity(e)))
		out = appendField(out, "SYSLOG_TIMESTAMP", e.Time.Format(time.RFC3339Nano))
		if e.Partial {
			out = appendField(out, "CONTAINER_PARTIAL_MESSAGE", "true")
		}
		return append(out, common...)
	}), nil
}

// reservedField matches the fields that the journal interprets, some of them only from root.
var reservedField = regexp.MustCompile(`^(MESSAGE|PRIORITY|SYSLOG|OBJECT|COREDUMP|UNIT)(_|$)`)

func appendField(out []byte, name, value string) []byte {
	out = append(out, name...)
	if strings.Contains(value, "\n") {
		out = binary.LittleEndian.AppendUint64(append(out, '\n'), uint64(len(value)))
	} else {
		out = append(out, '=')
	}
	return append(append(out, value...), '\n')
}
