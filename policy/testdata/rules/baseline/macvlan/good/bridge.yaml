service: {networks: [{network: lan}]}
networks: [{name: lan, subnet: 192.0.2.0/24}]
