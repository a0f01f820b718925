<zone>
  <service name="ssh"/>
  <port protocol="tcp" port="24007-24008"/>
  <port protocol="tcp" port="49152-60999"/>
</zone>
