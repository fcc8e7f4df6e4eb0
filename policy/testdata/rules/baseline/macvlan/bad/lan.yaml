service: {networks: [{network: lan}]}
networks: [{name: lan, macvlan: {parent: eth0}}]
want:
  - "web.networks[lan]: web joins the LAN on eth0 through macvlan."
