package network

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	rawnetlink "github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Watch calls changed once it has subscribed, and again whenever another program changes nftables, until ctx ends. A
// firewall reload may flush our rules, and a starting firewall may drop task traffic; [Manager.Prepare] repairs both.
// Changes of set elements, such as address bans, are ignored.
func (m *Manager) Watch(ctx context.Context, changed func()) error {
	conn, err := rawnetlink.Dial(unix.NETLINK_NETFILTER, &rawnetlink.Config{Groups: 1 << (unix.NFNLGRP_NFTABLES - 1)})
	if err != nil {
		return fmt.Errorf("watch nftables: %w", err)
	}
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	name, err := os.ReadFile("/proc/self/comm")
	if err != nil {
		return fmt.Errorf("watch nftables: %w", err)
	}
	changed()
	for rules := false; ; {
		messages, err := conn.Receive()
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, unix.ENOBUFS): // events were lost
			changed()
			continue
		case err != nil:
			return fmt.Errorf("watch nftables: %w", err)
		}
		for _, msg := range messages {
			switch msg.Header.Type & 0xff {
			case unix.NFT_MSG_NEWSETELEM, unix.NFT_MSG_DELSETELEM:
			case unix.NFT_MSG_NEWGEN: // ends a transaction and names its process
				if rules && processNameOf(msg.Data) != strings.TrimSpace(string(name)) {
					changed()
				}
				rules = false
			default:
				rules = true
			}
		}
	}
}

// WatchLinks calls changed once it has subscribed, and again whenever a link, an address or a route changes, until ctx
// ends. That includes the namespaces of tasks, because each has a link to the host.
func (m *Manager) WatchLinks(ctx context.Context, changed func()) error {
	const groups = unix.RTMGRP_LINK | unix.RTMGRP_IPV4_IFADDR | unix.RTMGRP_IPV4_ROUTE | unix.RTMGRP_IPV6_IFADDR |
		unix.RTMGRP_IPV6_ROUTE
	conn, err := rawnetlink.Dial(unix.NETLINK_ROUTE, &rawnetlink.Config{Groups: groups})
	if err != nil {
		return fmt.Errorf("watch links: %w", err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if err := conn.SetOption(rawnetlink.ListenAllNSID, true); err != nil {
		return fmt.Errorf("watch the links of tasks: %w", err)
	}
	raw, err := conn.SyscallConn()
	for err == nil || errors.Is(err, unix.ENOBUFS) { // lost events count as a change
		changed()
		// The content is not needed, and Receive would wait for the end of a message that claims to have more parts.
		if waitErr := raw.Read(func(fd uintptr) bool {
			_, err = unix.Read(int(fd), make([]byte, 1))
			return !errors.Is(err, unix.EAGAIN)
		}); waitErr != nil {
			err = waitErr
		}
	}
	if ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("watch links: %w", err)
}

// processNameOf returns the name of the process that committed a ruleset generation. The PID would be that of the
// host's namespace, which a process in a container does not know.
func processNameOf(data []byte) string {
	const header, processName = 4, 3 // struct nfgenmsg, and NFTA_GEN_PROC_NAME
	if len(data) < header {
		return ""
	}
	return strings.TrimRight(string(attributes(data[header:])[processName]), "\x00")
}
