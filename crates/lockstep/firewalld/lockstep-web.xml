<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Lockstep web console</short>
  <description>The console for browsers, and the port on which other nodes' consoles fetch this node's state.</description>
  <port protocol="tcp" port="9955-9956"/>
</service>
